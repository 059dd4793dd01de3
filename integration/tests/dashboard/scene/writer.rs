//! A client that writes new keys through the proxy, and records those that were acknowledged.
//!
//! Bounds: one thread, one request in flight.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration::wait::let_pass;
use integration::{DEADLINE, RawClient, wait_until};

use super::group::Group;

/// Much shorter than the second between two observations of the dashboard.
const PAUSE: Duration = Duration::from_millis(20);

/// See the module.
#[derive(Default)]
pub(crate) struct Writer {
    acknowledged: Mutex<Vec<String>>,
    /// Locked while a request is in flight.
    busy: Mutex<()>,
    has_ended: AtomicBool,
}

impl Writer {
    /// Writes while a function runs, and returns the acknowledged keys.
    pub(crate) fn run(
        group: &mut Group<'_>,
        happening: impl FnOnce(&mut Group<'_>, &Self),
    ) -> Vec<String> {
        let (writer, client, prefix) = (Self::default(), group.client(), group.key("new:"));
        std::thread::scope(|scope| {
            scope.spawn(|| writer.write(client, &prefix));
            let happened = catch_unwind(AssertUnwindSafe(|| happening(group, &writer)));
            writer.has_ended.store(true, Ordering::SeqCst);
            happened.unwrap_or_else(|panic| resume_unwind(panic));
        });
        writer.acknowledged.into_inner().expect("the writer has not panicked")
    }

    /// Waits until some more writes are acknowledged.
    pub(crate) fn wait_writes(&self) {
        let count = || self.acknowledged.lock().expect("the writer has not panicked").len();
        let wanted = count() + 10;
        wait_until("writes succeed", DEADLINE, || {
            if count() >= wanted { Ok(()) } else { Err(count()) }
        });
    }

    /// Runs a function while no request is in flight.
    pub(crate) fn while_idle(&self, happening: impl FnOnce()) {
        let _idle = self.busy.lock();
        happening();
    }

    fn write(&self, mut client: RawClient, prefix: &str) {
        for number in (0_u32..).take_while(|_| !self.has_ended.load(Ordering::SeqCst)) {
            let key = format!("{prefix}{number}");
            self.while_idle(|| {
                if client.text(&["SET", &key, &key]) == "+OK\r\n" {
                    self.acknowledged.lock().expect("readers do not panic").push(key);
                }
            });
            let_pass(PAUSE);
        }
    }
}
