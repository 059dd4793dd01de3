//! Samples of the keys that requests use together, although they are in several slots. Placement rules are derived from them.
//!
//! Pure. Bounds: [`SAMPLES_MAX`] samples, and as many of transactions that could be split. Each has [`KEYS_MAX`] keys of
//! [`KEY_BYTES_MAX`] bytes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use routing::placement::{Placement, UsedKeys, common_id, shape_of};
use smallvec::SmallVec;

const SAMPLES_MAX: usize = 128;

/// The most keys of a sample.
pub(crate) const KEYS_MAX: usize = 16;

const KEY_BYTES_MAX: usize = 128;

/// The samples of one worker, by the shapes of their keys: first those that cannot be split.
#[derive(Debug, Default)]
pub(crate) struct KeyUses([BTreeMap<u64, UsedKeys>; 2]);

impl KeyUses {
    /// Counts a request.
    pub(crate) fn note<'k>(
        &mut self,
        command: &str,
        database: u16,
        all: impl IntoIterator<Item = &'k [u8]>,
        can_split: bool,
    ) {
        let mut keys: SmallVec<[&[u8]; KEYS_MAX]> = SmallVec::new();
        for key in
            all.into_iter().take(4 * KEYS_MAX).map(|key| key.get(..KEY_BYTES_MAX).unwrap_or(key))
        {
            if keys.len() < KEYS_MAX && !keys.contains(&key) {
                keys.push(key);
            }
        }
        let mut shapes: SmallVec<[u64; KEYS_MAX]> = keys.iter().map(|key| shape_of(key)).collect();
        shapes.sort_unstable();
        shapes.dedup();
        let mut hasher = DefaultHasher::new();
        (command, database, &shapes[..], common_id(&keys).is_some()).hash(&mut hasher);
        let [whole, splittable] = &mut self.0;
        let (samples, id) = (if can_split { splittable } else { whole }, hasher.finish());
        if let Some(known) = samples.get_mut(&id) {
            known.calls += 1;
        } else if samples.len() < SAMPLES_MAX {
            let (command, keys) =
                (command.to_owned(), keys.iter().map(|key| key.to_vec()).collect());
            samples.insert(
                id,
                UsedKeys { command, database: database.into(), keys, calls: 1, can_split },
            );
        }
    }

    /// Forgets the requests whose keys are now in one slot.
    pub(crate) fn retain_apart(&mut self, placement: &Placement) {
        for samples in &mut self.0 {
            samples.retain(|_, sample| sample.is_apart(placement));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &UsedKeys> {
        self.0.iter().flat_map(BTreeMap::values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_differ_only_in_ids_share_a_sample_and_pipelines_displace_no_script() {
        let mut uses = KeyUses::default();
        for number in 0..1000 {
            let name: String =
                format!("{number:03}").bytes().map(|digit| char::from(digit + 55)).collect();
            uses.note("exec", 0, [name.as_bytes(), b"other"], true);
            uses.note("eval", 0, [format!("job:{number}").as_bytes(), b"queue"], false);
        }
        assert_eq!(uses.iter().count(), SAMPLES_MAX + 1);
        assert_eq!(uses.iter().next().map(|it| (&*it.command, it.calls)), Some(("eval", 1000)));
    }
}
