//! `/keyway/hotkeys`: the keys with the most requests.

use serde::{Deserialize, Serialize};

/// The response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKeysReport {
    /// The time over which requests are counted, until now.
    pub window_seconds: u64,
    /// The hottest key first.
    pub keys: Vec<HotKeyLine>,
}

/// A key and its requests per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKeyLine {
    /// The key, with escapes for backslashes and for bytes that are not text. A long key is cut off, and ends
    /// with its length and a hash.
    pub key: String,
    /// The length of the whole key in bytes.
    pub key_bytes: usize,
    /// Requests per second.
    pub requests_per_second: f64,
    /// Those that only read.
    pub reads_per_second: f64,
    /// All others.
    pub writes_per_second: f64,
    /// The bytes of requests and replies per second.
    pub bytes_per_second: f64,
    /// The slot of the key.
    pub slot: u16,
    /// The primary of this slot.
    pub server: Option<String>,
}
