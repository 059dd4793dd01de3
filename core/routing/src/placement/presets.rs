//! The rules for frameworks with their default names. `integration/frameworks/` runs each of them.
//!
//! A change here has no effect on stored rules.

use super::{PlacementRule, RuleError};

/// The rules for a framework.
#[derive(Debug)]
pub struct Preset {
    /// The name of the preset in `--preset`.
    pub name: &'static str,
    /// The name of the framework.
    pub title: &'static str,
    rules: &'static str,
    /// Patterns of keys that only this framework uses.
    signs: &'static str,
    /// Patterns of the first keys of its scripts that use undeclared keys. A script with another first key
    /// does not belong to the framework (INVARIANT J-3).
    script_keys: &'static str,
    /// Whether the framework's scripts get whole keys as arguments. If not, a script that gets such keys does
    /// not belong to the framework.
    pub(super) passes_keys_as_arguments: bool,
}

/// All presets. Of two with the same rules, the one with more specific keys comes first.
pub static PRESETS: [Preset; 7] = [
    Preset {
        name: "bullmq",
        title: "BullMQ",
        rules: "bull:{*}:*",
        signs: "bull:*:meta bull:*:events",
        script_keys: "bull:*:*",
        passes_keys_as_arguments: true,
    },
    Preset {
        name: "bull",
        title: "Bull",
        rules: "bull:{*}:*",
        signs: "bull:*:wait bull:*:active",
        script_keys: "bull:*:*",
        passes_keys_as_arguments: true,
    },
    Preset {
        name: "celery",
        title: "Celery",
        // Queues have one list per priority, whose names end with these two bytes and a digit.
        rules: r"celery*=celery unacked*=celery _kombu.*=celery *.pidbox*=celery *\x06\x16*=celery",
        signs: r"*\x06\x16* _kombu.* unacked_index",
        script_keys: "_kombu.*",
        passes_keys_as_arguments: false,
    },
    Preset {
        name: "sidekiq",
        title: "Sidekiq",
        rules: "queue:*=sidekiq queues=sidekiq schedule=sidekiq retry=sidekiq dead=sidekiq \
                stat:*=sidekiq processes=sidekiq",
        signs: "stat:processed queue:default",
        script_keys: "",
        passes_keys_as_arguments: false,
    },
    Preset {
        name: "rq",
        title: "RQ",
        rules: "rq:*",
        signs: "rq:job:* rq:queue:* rq:worker:*",
        script_keys: "rq:*",
        passes_keys_as_arguments: false,
    },
    Preset {
        name: "arq",
        title: "arq",
        rules: "arq:*",
        signs: "arq:job:* arq:queue",
        script_keys: "",
        passes_keys_as_arguments: false,
    },
    Preset {
        name: "dramatiq",
        title: "Dramatiq",
        // Its script declares only the key `dramatiq`.
        rules: "dramatiq dramatiq:*=dramatiq",
        signs: "dramatiq dramatiq:*",
        script_keys: "dramatiq",
        passes_keys_as_arguments: false,
    },
];

impl Preset {
    /// Finds a preset.
    ///
    /// # Errors
    /// There is no preset of this name. The error lists all names.
    pub fn named(name: &str) -> Result<&'static Self, RuleError> {
        PRESETS.iter().find(|preset| preset.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let name = name.escape_debug();
            let names = PRESETS.each_ref().map(|preset| preset.name).join(", ");
            RuleError::new(format!("there is no preset `{name}`, only {names}"))
        })
    }

    /// The rules of this preset.
    pub fn rules(&self) -> impl Iterator<Item = PlacementRule> {
        parsed(self.rules)
    }

    /// The rules of this preset as joins. A rule for one key that keeps its name needs no join.
    pub(super) fn joins(&self) -> impl Iterator<Item = PlacementRule> {
        let rules = self.rules().filter(|rule| rule.fixed_tag() != Some(&rule.example(b"*")));
        rules.map(|rule| rule.clone().into_join(rule.beginning()))
    }

    /// Whether one of the framework's scripts may have this first key.
    pub(super) fn has_script_with(&self, key: &[u8]) -> bool {
        parsed(self.script_keys).any(|pattern| pattern.matches(0, key))
    }

    /// The patterns of keys that only this framework uses, by which it is recognized.
    pub(super) fn signs(&self) -> Vec<PlacementRule> {
        parsed(self.signs).collect()
    }
}

fn parsed(texts: &'static str) -> impl Iterator<Item = PlacementRule> {
    texts.split(' ').filter_map(|text| text.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_texts_are_rules() {
        for texts in
            PRESETS.iter().flat_map(|preset| [preset.rules, preset.signs, preset.script_keys])
        {
            assert_eq!(parsed(texts).count(), texts.split_terminator(' ').count(), "{texts}");
        }
    }
}
