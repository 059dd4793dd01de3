//! A request in the window, and the parts of its reply that have arrived.
//!
//! Bounds: the window counts the bytes of waiting replies, and the session compares them with its
//! output limit.

use bytes::{Bytes, BytesMut};
use command::{Merge, ReadValues};

use super::held::HeldReply;
use super::{Piece, Tag};
use crate::stats::slow_log::Stamps;

/// Whether the client can be told that a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Settled {
    /// The client receives the error.
    Fine,
    /// The client has received only the beginning of a reply (S-4): the session must close it.
    Broken,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) request_bytes: u32,
    /// Whether the client has disabled the reply (CLIENT REPLY OFF or SKIP).
    pub(super) is_muted: bool,
    /// The bytes of the request in the recorder; 0 if the slow log does not show it.
    pub(super) recorded_bytes: u16,
    pub(super) tag: Tag,
    pub(super) state: EntryState,
}

#[derive(Debug)]
pub(super) enum EntryState {
    /// No reply yet.
    Waiting,
    /// A small, whole reply that waits for an earlier one.
    Held { reply: HeldReply, stamps: Stamps },
    /// Pieces of a reply.
    Segments(Box<Segments>),
    /// Some of the reply has left; only the first entry has this state (S-4).
    Leaving,
    /// The replies to the parts of a fanned-out request.
    Merging(Box<Merging>),
}

/// Pieces of a reply that waits for an earlier one, or for its own end.
#[derive(Debug, Default)]
pub(super) struct Segments {
    /// Whether the pieces must wait until the last one has arrived.
    pub(super) leaves_whole: bool,
    pub(super) pieces: Vec<Bytes>,
    pub(super) len: usize,
    pub(super) is_whole: bool,
    /// The times of the last piece.
    pub(super) stamps: Stamps,
}

/// The replies to the parts of a fanned-out request.
#[derive(Debug)]
pub(super) struct Merging {
    pub(super) merge: Merge,
    /// Where the merged reply has values that may be compressed.
    pub(super) compressed: Option<ReadValues>,
    /// Incomplete replies, each with the number of its part.
    pub(super) begun: Vec<(u16, BytesMut)>,
    pub(super) len: usize,
    pub(super) is_whole: bool,
    /// The times of the part that arrived last.
    pub(super) stamps: Stamps,
}

impl Segments {
    pub(super) fn add(&mut self, piece: Piece, bytes: Bytes, stamps: Stamps) {
        debug_assert!(!self.is_whole, "S-2: a piece after the last one");
        self.len += bytes.len();
        self.pieces.push(bytes);
        self.is_whole = piece != Piece::More;
        self.stamps = stamps;
    }
}

impl Merging {
    pub(super) fn settle(&mut self, part: u16, piece: Piece, bytes: Bytes) {
        self.len += bytes.len();
        let begun = self.begun.iter().position(|(begun_part, _)| *begun_part == part);
        let whole = match (piece, begun) {
            (Piece::Whole, _) | (Piece::Last, None) => Some(bytes),
            (Piece::More, None) => {
                self.begun.push((part, BytesMut::from(&bytes[..])));
                None
            }
            (Piece::More, Some(index)) => {
                if let Some((_, reply)) = self.begun.get_mut(index) {
                    reply.extend_from_slice(&bytes);
                }
                None
            }
            (Piece::Last, Some(index)) => {
                let (_, mut reply) = self.begun.swap_remove(index);
                reply.extend_from_slice(&bytes);
                Some(reply.freeze())
            }
        };
        if let Some(reply) = whole {
            self.is_whole = self.merge.settle(usize::from(part), reply);
        }
    }
}
