//! The keys with the most requests: `/keyway/hotkeys` of a proxy, and [`HOT_KEYS_PATH`] of a dashboard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The route of a dashboard.
pub const HOT_KEYS_PATH: &str = "/api/keyway/hotkeys";

/// In a whole product, a key with fewer requests per second is not hot, even if no other one has more.
const HOT_RATE_MIN: f64 = 1.0;

/// The keys with the most requests, as a proxy or a dashboard reports them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKeysReport {
    /// The time over which requests are counted, until now.
    pub window_seconds: u64,
    /// The hottest key first.
    pub keys: Vec<HotKeyLine>,
    /// From a dashboard: the admin addresses of the proxies whose requests are not included.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_proxies: Vec<String>,
}

/// The `count` hottest keys of several proxies together.
#[must_use]
pub fn hottest(lines: impl IntoIterator<Item = HotKeyLine>, count: usize) -> Vec<HotKeyLine> {
    // Hidden keys have equal names, so their slots and lengths keep them apart.
    let mut sums: BTreeMap<(String, u16, usize), HotKeyLine> = BTreeMap::new();
    for line in lines {
        let key = (line.key.clone(), line.slot, line.key_bytes);
        sums.entry(key).and_modify(|sum| sum.add(&line)).or_insert(line);
    }
    let mut hot: Vec<_> = sums.into_values().collect();
    hot.retain(|line| line.requests_per_second >= HOT_RATE_MIN);
    hot.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second));
    hot.truncate(count);
    hot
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
    /// The requests that only read the key.
    pub reads_per_second: f64,
    /// The requests that do not only read the key.
    pub writes_per_second: f64,
    /// The bytes of requests and replies per second.
    pub bytes_per_second: f64,
    /// The slot of the key.
    pub slot: u16,
    /// The primary of this slot.
    pub server: Option<String>,
}

impl HotKeyLine {
    fn add(&mut self, other: &Self) {
        // Rates have one decimal. Rounding keeps a sum from becoming 0.30000000000000004.
        let sum = |a: f64, b: f64| ((a + b) * 10.0).round() / 10.0;
        self.requests_per_second = sum(self.requests_per_second, other.requests_per_second);
        self.reads_per_second = sum(self.reads_per_second, other.reads_per_second);
        self.writes_per_second = sum(self.writes_per_second, other.writes_per_second);
        self.bytes_per_second += other.bytes_per_second;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_hot_by_its_requests_on_all_proxies() {
        let line = |slot, requests_per_second| HotKeyLine {
            key: "(hidden)".to_owned(),
            slot,
            requests_per_second,
            ..HotKeyLine::default()
        };
        let lines = [line(1, 0.7), line(2, 0.1), line(3, 5.0), line(1, 0.6)];
        assert_eq!(hottest(lines.clone(), 10), [line(3, 5.0), line(1, 1.3)]);
        assert_eq!(hottest(lines, 1), [line(3, 5.0)]);
    }
}
