//! Checks the options of a move, and writes them briefly.

use routing::KeySpace;
use serde_json::{Map, Value};

use super::{MethodChoice, MoveOptions};

/// The most sources that are used at the same time.
const CONCURRENCY_MAX: usize = 16;

impl MoveOptions {
    /// Checks the limits.
    ///
    /// # Errors
    /// An option is invalid. The text names the option.
    pub fn check(&self, key_space: KeySpace) -> Result<(), String> {
        let slot_count = usize::from(key_space.slot_count());
        if !(1..=slot_count).contains(&self.slots_at_once) {
            return Err(format!("`slots_at_once` is 1 to {slot_count}"));
        }
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(format!("`concurrency` is 1 to {CONCURRENCY_MAX}"));
        }
        if !(1..=1000).contains(&self.batch_time_ms) {
            return Err("`batch_time_ms` is 1 to 1000".to_owned());
        }
        if !(1..=10_000).contains(&self.batch_keys_max) {
            return Err("`batch_keys_max` is 1 to 10000".to_owned());
        }
        if !(1024..=64 << 20).contains(&self.batch_bytes_max) {
            return Err("`batch_bytes_max` is 1024 to 64 MB".to_owned());
        }
        if self.big_key_bytes == 0 {
            return Err("`big_key_bytes` is at least 1".to_owned());
        }
        let is_codis = matches!(self.method, MethodChoice::CodisSync | MethodChoice::CodisAsync);
        if is_codis && self.max_key_bytes > 0 {
            let text =
                "`max_key_bytes` needs the method `migrate`: a Codis server chooses the keys";
            return Err(text.to_owned());
        }
        Ok(())
    }

    /// The fields that do not have their default.
    #[must_use]
    pub fn changed(&self) -> Map<String, Value> {
        let Value::Object(mut fields) = serde_json::json!(self) else {
            return Map::new();
        };
        let defaults = serde_json::json!(Self::default());
        fields.retain(|name, value| defaults.get(name) != Some(value));
        fields
    }
}
