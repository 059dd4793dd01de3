//! Hot keys: the keys with the most requests, with their rates.
//!
//! ```text
//! worker: record ──> Sampler, Sketch ── take, every second ──> Windows ── top ──> HOTKEYS, admin API
//! ```
//!
//! | file         | contents                                                     |
//! |--------------|--------------------------------------------------------------|
//! | `key.rs`     | a key of limited size, and its hash                          |
//! | `cells.rs`   | counts many keys approximately, in little memory              |
//! | `sketch.rs`  | counts the requests of one worker for an interval            |
//! | `sampler.rs` | limits the requests that are counted                         |
//! | `hot_set.rs` | the keys of one worker whose reads are merged                |
//! | `windows.rs` | adds the intervals of all workers, and computes the rates    |
//!
//! Each worker owns a [`Sampler`], so that counting needs no lock and no shared memory. The process has
//! one [`Windows`] behind a mutex.
//!
//! Pure: no clock, no socket, no thread. The counts of a sketch depend only on the recorded requests.
//!
//! Bounds: about 130 KB per sketch with [`HOT_KEYS`], and [`KEYS_MAX`] keys in the windows. Both are
//! independent of the number and the length of the keys.

mod cells;
mod hot_set;
mod key;
mod sampler;
mod sketch;
mod windows;

pub use hot_set::HotSet;
pub use key::{KEPT_BYTES_MAX, Key};
pub use sampler::Sampler;
pub use sketch::{Cost, HOT_KEYS, HOT_KEYS_MAX, Hit, HotKey, KeyUse, Measurement, Sketch};
pub use windows::{HotKeyRate, KEYS_MAX, Window, Windows};

#[cfg(test)]
mod tests;
