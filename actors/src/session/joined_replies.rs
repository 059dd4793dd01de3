//! Writes the replies to requests that were read together with one system call, also if they come from several
//! servers.
//!
//! For small requests, a write to a socket costs more than all other work of the proxy. A single Redis server
//! also writes the replies to such requests together. See `docs/internals/decisions/0010-replies-are-written-together.md`.

use std::task::Context;

use crate::io::{DelayId, WriteTimer};

/// From this size on, replies are written at once: saving one write is no longer worth a delay.
const WAITING_BYTES_MAX: usize = 16 * 1024;

/// The replies in the output of a session that wait for others.
#[derive(Debug, Default)]
pub(super) struct JoinedReplies {
    delay: Option<DelayId>,
}

impl JoinedReplies {
    /// Whether the replies in the output, `len` bytes, still wait for others. The task is woken when the wait
    /// ends.
    #[inline]
    pub(super) fn waits(
        &mut self,
        are_others_missing: bool,
        len: usize,
        timer: &WriteTimer,
        cx: &Context<'_>,
    ) -> bool {
        if are_others_missing && len < WAITING_BYTES_MAX {
            let delay = *self.delay.get_or_insert_with(|| timer.begin(cx.waker()));
            if !timer.is_over(delay) {
                return true;
            }
        }
        if let Some(delay) = self.delay.take() {
            timer.cancel(delay);
        }
        false
    }
}
