//! The expected size of the reply to a request, in one byte of the request.
//!
//! A server executes all requests that it has read and buffers their replies, which it sends in the
//! order of the requests. So a request on a shared connection waits for the bytes of all replies
//! before its own. The class of a request selects its connection and its limit:
//!
//! | class    | connection             | sent to the server                                      |
//! |----------|------------------------|---------------------------------------------------------|
//! | `Small`  | shared                 | at once                                                 |
//! | `Medium` | shared                 | while the expected replies fit into a limit in bytes    |
//! | `Large`  | for large values       | likewise                                                |
//! | `Bulk`   | for deep pipelines     | likewise                                                |
//!
//! INVARIANT X-1: all requests in flight of a session have the same reply class, and so use the same
//! connection to a server. Otherwise a later request could overtake an earlier one. `session::reply_sizes`
//! changes the class only when no request is in flight.

use std::cell::Cell;

/// The class of a request, by the size of the replies that its session receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyClass {
    #[default]
    Small,
    /// Larger replies, and the replies of a new session, whose size is unknown.
    Medium,
    Large,
    /// Instead of `Small` and `Medium`, for a session with many requests in flight: see `session/bulk.rs`.
    Bulk,
}

/// A class, and an expected size in steps of about a third.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpectedReply(u8);

/// The bits below the class hold the size.
const CLASS_SHIFT: u8 = 6;
const STEP_MASK: u8 = (1 << CLASS_SHIFT) - 1;

/// In place of the size: the session has received no reply yet.
const UNKNOWN: u8 = STEP_MASK;

impl ExpectedReply {
    /// The estimate of a session that has received no reply yet: class `Medium`, size unknown.
    pub(crate) const FIRST: Self = Self((1 << CLASS_SHIFT) | UNKNOWN);

    /// Rounds the size down to a step. Small replies have the size 0.
    pub(crate) fn new(class: ReplyClass, bytes: usize) -> Self {
        match class {
            ReplyClass::Small => Self::default(),
            ReplyClass::Medium => Self((1 << CLASS_SHIFT) | step_of(bytes)),
            ReplyClass::Large => Self((2 << CLASS_SHIFT) | step_of(bytes)),
            ReplyClass::Bulk => Self((3 << CLASS_SHIFT) | step_of(bytes)),
        }
    }

    /// This estimate in the class `Large` or `Bulk`, for a session that has left the shared connection. Large replies keep their class.
    pub(crate) fn moved_to(self, class: ReplyClass) -> Self {
        match self.class() {
            ReplyClass::Large => self,
            _ => Self(Self::new(class, 0).0 | (self.0 & STEP_MASK)),
        }
    }

    pub(crate) fn class(self) -> ReplyClass {
        match self.0 >> CLASS_SHIFT {
            0 => ReplyClass::Small,
            1 => ReplyClass::Medium,
            2 => ReplyClass::Large,
            _ => ReplyClass::Bulk,
        }
    }

    /// The expected bytes; 0 below 2 KB. `first_bytes` is the current value of [`FirstReplies`].
    pub(crate) fn bytes(self, first_bytes: usize) -> usize {
        match self.0 & STEP_MASK {
            UNKNOWN => first_bytes,
            step => bytes_of(step),
        }
    }
}

/// The expected size of the first reply of a session.
///
/// Many clients can connect at once, and a request does not show whether its reply is large. If the
/// first replies of other sessions were small, many first requests may be in flight. The first large
/// reply reduces their number at once.
#[derive(Debug)]
pub(crate) struct FirstReplies(Cell<usize>);

impl Default for FirstReplies {
    fn default() -> Self {
        Self(Cell::new(512 * 1024))
    }
}

impl FirstReplies {
    const BYTES_MIN: usize = 32 * 1024;
    const BYTES_MAX: usize = 2 * 1024 * 1024;

    pub(crate) fn bytes(&self) -> usize {
        self.0.get()
    }

    /// Updates the value from the first reply of a session: it grows at once and falls slowly.
    pub(crate) fn update(&self, bytes: usize) {
        let known = self.0.get();
        self.0.set(bytes.max(known - known / 16).clamp(Self::BYTES_MIN, Self::BYTES_MAX));
    }
}

/// The bytes of a step: 0 for step 0, then 2, 3, 4, 6, 8, 12, ... KB.
fn bytes_of(step: u8) -> usize {
    match step.checked_sub(1) {
        Some(step) => (2 + usize::from(step & 1)) << (10 + (step >> 1)),
        None => 0,
    }
}

/// The largest step with at most this many bytes.
fn step_of(bytes: usize) -> u8 {
    let Some(doublings) = (bytes / 2048).checked_ilog2() else { return 0 };
    // If the two highest bits are both set, the size is at least 1.5 times the power of two.
    let is_upper_half = (bytes >> (10 + doublings)) == 3;
    let step = 2 * doublings + u32::from(is_upper_half) + 1;
    u8::try_from(step).unwrap_or(u8::MAX).min(UNKNOWN - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_accurate_to_a_third() {
        let sizes = (11..30).flat_map(|power| [1 << power, (1 << power) + 11, (7 << power) / 4]);
        for (class, bytes) in sizes
            .flat_map(|bytes| [ReplyClass::Medium, ReplyClass::Large].map(|class| (class, bytes)))
        {
            let expected = ExpectedReply::new(class, bytes);
            let kept = expected.bytes(0);
            assert_eq!(expected.class(), class);
            assert!(kept <= bytes && kept * 3 / 2 >= bytes, "{bytes}: {kept}");
        }
    }

    #[test]
    fn small_replies_have_size_zero_in_every_class() {
        for class in [ReplyClass::Small, ReplyClass::Medium, ReplyClass::Large] {
            let expected = ExpectedReply::new(class, 100);
            assert_eq!(expected.class(), class);
            assert_eq!(expected.bytes(usize::MAX), 0);
        }
    }

    #[test]
    fn first_replies_are_estimated_from_those_of_other_sessions() {
        let first_replies = FirstReplies::default();
        let expected = || ExpectedReply::FIRST.bytes(first_replies.bytes());
        (0..100).for_each(|_| first_replies.update(70));
        assert_eq!(expected(), FirstReplies::BYTES_MIN);
        first_replies.update(1 << 20);
        first_replies.update(70);
        assert_eq!(expected(), (1 << 20) / 16 * 15);
    }
}
