//! The rules for frameworks with their default names. `integration/frameworks/` runs each of them.
//!
//! A change here has no effect on stored rules.

use super::{PlacementRule, RuleError};

/// The rules for a framework.
#[derive(Debug)]
pub struct Preset {
    /// Its name in `--preset`.
    pub name: &'static str,
    /// The name of the framework.
    pub title: &'static str,
    rules: &'static str,
    /// Patterns of keys that only this framework uses.
    signs: &'static str,
    pub(super) scripts: PresetScripts,
}

/// What the scripts of a framework do. A script that does more is not its own, whatever its keys look like (INVARIANT J-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PresetScripts {
    /// It has none, or they only use their declared keys.
    Harmless,
    /// They build keys from their declared keys, from its prefixes and from stored data.
    BuildKeys,
    /// They also get the beginnings of keys as arguments.
    TakeKeysFromArguments,
}

/// All presets. Of two with the same rules, the one with more specific keys comes first.
pub static PRESETS: [Preset; 7] = [
    Preset {
        name: "bullmq",
        title: "BullMQ",
        rules: "bull:{*}:*",
        signs: "bull:*:meta bull:*:events",
        scripts: PresetScripts::TakeKeysFromArguments,
    },
    Preset {
        name: "bull",
        title: "Bull",
        rules: "bull:{*}:*",
        signs: "bull:*:wait bull:*:active",
        scripts: PresetScripts::TakeKeysFromArguments,
    },
    Preset {
        name: "celery",
        title: "Celery",
        // Queues have one list per priority, whose names end with these two bytes and a digit.
        rules: r"celery*=celery unacked*=celery _kombu.*=celery *.pidbox*=celery *\x06\x16*=celery",
        signs: r"*\x06\x16* _kombu.* unacked_index",
        scripts: PresetScripts::Harmless,
    },
    Preset {
        name: "sidekiq",
        title: "Sidekiq",
        rules: "queue:*=sidekiq queues=sidekiq schedule=sidekiq retry=sidekiq dead=sidekiq stat:*=sidekiq \
                processes=sidekiq",
        signs: "stat:processed queue:default",
        scripts: PresetScripts::Harmless,
    },
    Preset {
        name: "rq",
        title: "RQ",
        rules: "rq:*",
        signs: "rq:job:* rq:queue:* rq:worker:*",
        scripts: PresetScripts::BuildKeys,
    },
    Preset {
        name: "arq",
        title: "arq",
        rules: "arq:*",
        signs: "arq:job:* arq:queue",
        scripts: PresetScripts::Harmless,
    },
    Preset {
        name: "dramatiq",
        title: "Dramatiq",
        // Its script declares only the key `dramatiq`.
        rules: "dramatiq dramatiq:*=dramatiq",
        signs: "dramatiq dramatiq:*",
        scripts: PresetScripts::BuildKeys,
    },
];

impl Preset {
    /// Finds a preset.
    ///
    /// # Errors
    /// The text lists all names.
    pub fn named(name: &str) -> Result<&'static Self, RuleError> {
        PRESETS.iter().find(|preset| preset.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let (name, names) =
                (name.escape_debug(), PRESETS.each_ref().map(|it| it.name).join(", "));
            RuleError::new(format!("there is no preset `{name}`, only {names}"))
        })
    }

    /// Its rules.
    pub fn rules(&self) -> impl Iterator<Item = PlacementRule> {
        parsed(self.rules)
    }

    /// The same as joins. A rule for one key that keeps its name needs none.
    pub(super) fn joins(&self) -> impl Iterator<Item = PlacementRule> {
        let rules = self.rules().filter(|rule| rule.fixed_tag() != Some(&rule.example(b"*")));
        rules.map(|rule| rule.clone().into_join(rule.beginning()))
    }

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
        for texts in PRESETS.iter().flat_map(|preset| [preset.rules, preset.signs]) {
            assert_eq!(parsed(texts).count(), texts.split(' ').count(), "{texts}");
        }
    }
}
