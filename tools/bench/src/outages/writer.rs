//! Clients that write all the time, and note when they get no acknowledgment.
//!
//! With several addresses, a client tries the next one after each error. So it finds a new primary as early as any library could.
//!
//! Bounds: [`OUTAGE_MAX`].

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::Instant;

use crate::client::Client;
use crate::durability::repeat;
use crate::processes::Processes;

const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// An outage is over when all clients have been served without a break for this time.
const CALM_TIME: Duration = Duration::from_secs(2);
const BREAK: Duration = Duration::from_millis(300);

/// A client with several addresses gives up a server after this time.
const PATIENCE: Duration = Duration::from_millis(200);
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// What the client with the longest gap has seen.
pub(super) struct Outage {
    /// The longest time between two acknowledgments.
    pub(super) gap: Duration,
    /// The part of it after the port of the primary has closed.
    pub(super) after_close: Duration,
    pub(super) errors: u32,
}

#[derive(Clone, Copy)]
struct Seen {
    last: Option<Instant>,
    calm_since: Instant,
    /// The longest gap, and its end.
    gap: (Duration, Instant),
    errors: u32,
}

impl Seen {
    fn new(last: Option<Instant>) -> Self {
        let now = Instant::now();
        Self { last, calm_since: now, gap: (Duration::ZERO, now), errors: 0 }
    }

    fn note(&mut self, is_acknowledged: bool) {
        let now = Instant::now();
        self.errors += u32::from(!is_acknowledged);
        let gap = self.last.map_or(Duration::ZERO, |last| now - last);
        if !is_acknowledged || gap > BREAK {
            self.calm_since = now;
        }
        if is_acknowledged {
            (self.last, self.gap) = (Some(now), self.gap.max((gap, now)));
        }
    }

    fn is_calm(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() < BREAK && last >= self.calm_since + CALM_TIME)
    }
}

/// They end when this is dropped.
pub(super) struct Writers {
    seen: Vec<Arc<Mutex<Seen>>>,
    is_over: Arc<AtomicBool>,
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

fn edit<T>(seen: &Mutex<Seen>, edit: impl FnOnce(&mut Seen) -> T) -> T {
    edit(&mut seen.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Writers {
    /// Starts one client per key, and returns when all are served.
    pub(super) fn start(
        processes: &Processes,
        keys: impl IntoIterator<Item = String>,
        addrs: &[SocketAddr],
        pause: Duration,
    ) -> Result<Self> {
        let mut writers = Self { seen: Vec::new(), is_over: Arc::default() };
        let patience = if addrs.len() > 1 { PATIENCE } else { OUTAGE_MAX };
        for key in keys {
            let seen = Arc::new(Mutex::new(Seen::new(None)));
            writers.seen.push(Arc::clone(&seen));
            let (is_over, processes, addrs) =
                (Arc::clone(&writers.is_over), processes.clone(), addrs.to_vec());
            std::thread::spawn(move || {
                let goes_on = || !is_over.load(Ordering::Relaxed) && processes.pause(pause).is_ok();
                for addr in addrs.iter().cycle().take_while(|_| goes_on()) {
                    if let Ok(mut client) =
                        Client::connect(*addr).and_then(|it| it.with_timeout(patience))
                    {
                        while client.call(&["SET", &key, "1"]).is_ok() && goes_on() {
                            edit(&seen, |seen| seen.note(true));
                        }
                    }
                    edit(&seen, |seen| seen.note(false));
                }
            });
        }
        repeat(processes, || {
            ensure!(writers.are_calm(), "the clients are not served");
            Ok(())
        })?;
        writers.seen.iter().for_each(|seen| edit(seen, |seen| *seen = Seen::new(seen.last)));
        Ok(writers)
    }

    fn are_calm(&self) -> bool {
        self.seen.iter().all(|seen| edit(seen, |seen| seen.is_calm()))
    }

    /// Waits until all clients are served again. `closing`: a port whose end is noted.
    pub(super) fn finish(
        self,
        processes: &Processes,
        closing: Option<SocketAddr>,
    ) -> Result<Outage> {
        let begun = Instant::now();
        let wait = || {
            ensure!(begun.elapsed() < OUTAGE_MAX, "the outage does not end");
            processes.pause(LOOK_PAUSE)
        };
        while closing.is_some_and(|addr| TcpStream::connect(addr).is_ok()) {
            wait()?;
        }
        let closed = Instant::now();
        while closed.elapsed() < CALM_TIME || !self.are_calm() {
            wait()?;
        }
        let all = self.seen.iter().map(|seen| edit(seen, |seen| *seen));
        let Seen { gap: (gap, end), errors, .. } =
            all.max_by_key(|seen| seen.gap).unwrap_or_else(|| Seen::new(None));
        Ok(Outage { gap, after_close: end.saturating_duration_since(closed).min(gap), errors })
    }
}
