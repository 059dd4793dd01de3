//! The names of keys in metrics and pages, by the setting `key_names`. The names may contain secrets, such as
//! tokens.

use std::hash::{BuildHasher as _, RandomState};

use admin_api::moves::MoverReport;
use config::{Config, KeyNames};
use sha2::{Digest as _, Sha256};

/// What is shown instead of a name if `key_names` is `hide`.
pub(crate) const HIDDEN: &str = "(hidden)";

/// Hashes the names for anonymous readers. The key of the hash is random: if it were derived from a password,
/// anyone who knows a hot key could test guessed passwords.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyAliases(RandomState);

impl KeyAliases {
    pub(crate) fn of(&self, name: &str) -> String {
        // The shift leaves 48 bits, which are 12 digits, as in the hashes of `replaced`.
        format!("#{:012x}", self.0.hash_one(name) >> 16)
    }
}

/// What is shown instead of a key. `None`: the key itself.
pub(crate) fn replacement(config: &Config, key: &[u8]) -> Option<String> {
    let passwords =
        if config.key_names == KeyNames::Hash { config.admin_passwords() } else { Vec::new() };
    replaced(config.key_names, passwords.first().map_or("", |password| password.expose()), key)
}

/// What is shown instead of a key with this value of `key_names`. `None`: the key itself. Without
/// the password, nobody can test a guess against a hash.
pub(crate) fn replaced(names: KeyNames, password: &str, key: &[u8]) -> Option<String> {
    match names {
        KeyNames::Show => None,
        KeyNames::Hide => Some(HIDDEN.to_owned()),
        KeyNames::Hash => {
            let digest = Sha256::new().chain_update(password).chain_update(key).finalize();
            Some(
                digest
                    .iter()
                    .take(6)
                    .fold("#".to_owned(), |text, byte| format!("{text}{byte:02x}")),
            )
        }
    }
}

/// Removes the keys from a report. Errors and warnings are replaced as well, because they may name keys.
pub(crate) fn protect_moves(config: &Config, mut report: MoverReport) -> MoverReport {
    if config.key_names == KeyNames::Show {
        return report;
    }
    for slot_move in &mut report.moves {
        for big in &mut slot_move.big_keys {
            big.key = replacement(config, big.key.as_bytes()).unwrap_or_default();
        }
        for text in [&mut slot_move.error, &mut slot_move.warning].into_iter().flatten() {
            "see `keyway admin slots status`".clone_into(text);
        }
    }
    report
}
