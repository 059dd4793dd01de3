//! The Redis protocol (RESP): incremental framing with strict limits, encoding and decoding.
//!
//! | module | purpose | used by |
//! |---|---|---|
//! | [`request`] | finds the end of each request and the positions of its arguments | sessions |
//! | [`reply`] | finds the end of each reply without storing it | backend connections, merging |
//! | [`encode`] | appends requests and replies to a buffer | all senders |
//! | [`value`] | decodes a complete reply into a tree | handshakes, tools, tests |
//!
//! The framers do not copy: they return the length of a message, whose bytes are then forwarded
//! unchanged. Therefore they are strict. The receiving server must parse the bytes in the same way,
//! so everything that two parsers could interpret differently is refused (signs, leading zeros,
//! bare line feeds, missing line ends).
//!
//! This crate uses no I/O and no clock. Bounds: every length is checked against a limit, and memory
//! is only allocated for bytes that have arrived.

pub mod encode;
pub mod error;
mod number;
pub mod reply;
pub mod request;
pub mod value;

pub use error::ProtocolError;
pub use error::ReplyError;
