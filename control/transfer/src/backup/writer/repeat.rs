//! The requests that repeat a recorded change.

use command::Args;

use super::{LoadWriter, Place, staging_name};
use crate::backup::changed::Stage;
use crate::backup::tested::is_tested;
use crate::copy::KeyId;
use crate::copy::changes::{Change, Effect, Expiry, key_positions, option};

impl LoadWriter {
    /// Repeats a change for the staging names of its keys. Times to live begin at `time`.
    pub(in crate::backup) fn repeat(
        &mut self,
        change: &Change<'_>,
        args: &Args<'_>,
        stages: &[Stage],
        time: u64,
    ) {
        let Some((stage, ((_, name), _))) = stages.first().zip(change.keys.first()) else { return };
        let at = (stage.target, change.database);
        let names = Vec::from_iter(stages.iter().map(|stage| staging_name(stage.number)));
        let staged = |word: &[u8]| {
            change
                .keys
                .iter()
                .zip(&names)
                .find(|(((_, name), _), _)| name == word)
                .map(|(_, staged)| staged)
        };
        let first_of = |((_, name), _): &(KeyId, bool)| {
            Some(1 + args.iter().skip(1).position(|word| word == name)?)
        };
        let positions = key_positions(args)
            .unwrap_or_else(|| change.keys.iter().filter_map(first_of).collect());
        let field_deadline = self.field_deadline(args, Place::Staged(*stage));
        let mut words = Vec::from_iter(args.iter().enumerate().map(|(index, word)| match index {
            2 if let Some(time) = &field_deadline => time.as_bytes(),
            _ if positions.contains(&index) => staged(word).map_or(word, Vec::as_slice),
            _ => word,
        }));
        // Only a primary may send this option together with an id.
        if change.command == "xadd"
            && !is_tested(args)
            && let Some(at) = option(args, 2, &["idmpauto"])
        {
            words.drain(at..words.len().min(at + 2));
        }
        // The deadline is taken out of the request, and set afterwards in its shifted form. SET has
        // its value as the third word; SETEX and PSETEX have it as the fourth.
        let expiry = match (&change.effect, words.as_slice()) {
            (Effect::Expires(expiry), _) => {
                words.clear();
                Some(*expiry)
            }
            (Effect::Overwrites(Some(expiry)), &[_, key, third, fourth, ..]) => {
                words = vec![b"SET", key, if change.command == "set" { third } else { fourth }];
                Some(*expiry)
            }
            _ => None,
        };
        if !words.is_empty() {
            if let Some(target) = self.targets.get_mut(at.0) {
                target.growth += change.growth;
            }
            self.push(at, name, &words, false);
        }
        match expiry {
            Some(Expiry::At(deadline)) => self.shift_deadline(at, stage.number, name, deadline),
            Some(Expiry::After(ttl)) => {
                self.shift_deadline(at, stage.number, name, time.saturating_add(ttl));
            }
            None => {}
        }
    }
}
