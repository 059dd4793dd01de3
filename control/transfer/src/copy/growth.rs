//! Estimates the memory that changes need on a target beyond the size of their requests.
//!
//! A target reports its memory after each pipeline. So a pipeline ends before its changes could fill the target.

use std::ops::AddAssign;

use super::records::ValuePiece;

/// The guess for a value that is computed from other keys, or whose size is not known.
const UNKNOWN_BYTES: u64 = 64 << 20;

/// How much a value can grow if the target does not keep it packed.
const UNPACKING_FACTOR: u64 = 32;

/// The share of the room that the changes of a pipeline may take.
const ROOM_DIVISOR: u64 = 8;

/// An estimate of the memory that changes need on a target beyond the size of their requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    /// The bytes that the requests state themselves, such as the offset of SETRANGE. They are
    /// needed unless the values are that large already.
    pub(crate) named: u64,
    /// The bytes that are guessed for requests whose effect cannot be computed.
    guessed: u64,
}

impl Growth {
    /// The growth for a request whose effect is not known.
    pub(crate) const UNKNOWN: Self = Self { named: 0, guessed: UNKNOWN_BYTES };

    /// The growth for a piece of a value.
    pub(crate) fn of_piece(piece: &ValuePiece<'_>) -> Self {
        let is_text = piece.request.starts_with(b"*3\r\n$3\r\nSET\r\n");
        let guessed = if is_text { 0 } else { piece.request.len() as u64 * UNPACKING_FACTOR };
        Self { named: piece.allocates, guessed }
    }

    /// The growth for a request with the command `name`. `offset` returns the argument after the key as a
    /// number. `reads_keys` says whether the request has keys that it does not write.
    pub(crate) fn of(name: &str, offset: impl FnOnce() -> Option<u64>, reads_keys: bool) -> Self {
        let named = |bytes: Option<u64>| Self { named: bytes.unwrap_or(0), guessed: 0 };
        match name {
            "setbit" => named(offset().map(|bits| bits / 8)),
            "setrange" => named(offset()),
            "bitfield" | "restore" => Self::UNKNOWN,
            _ if reads_keys => Self::UNKNOWN,
            _ => Self::default(),
        }
    }

    /// Whether the pipeline must end, for a target with this room.
    pub(crate) fn is_enough_for(self, room: u64) -> bool {
        self.named.saturating_add(self.guessed) > room / ROOM_DIVISOR
    }
}

impl AddAssign for Growth {
    fn add_assign(&mut self, other: Self) {
        self.named = self.named.saturating_add(other.named);
        self.guessed = self.guessed.saturating_add(other.guessed);
    }
}
