//! The commands of `keyway admin placement`.

use clap::{Args, Subcommand};
use routing::placement::{PlacementRule, Preset, RuleSet};

/// A command for placement rules.
#[derive(Subcommand)]
pub(crate) enum PlacementCommand {
    /// Show the rules in their order
    List,
    /// Add rules. With several servers, it is refused if keys would be on the wrong server
    Add {
        #[command(flatten)]
        rules: RuleArgs,
        /// Put them before this rule [default: last, but before rules for all keys]
        #[arg(long, value_name = "RULE")]
        before: Option<PlacementRule>,
    },
    /// Remove rules, with the same check
    Remove {
        #[command(flatten)]
        rules: RuleArgs,
    },
    /// Find the rules that the requests of clients need; watches the servers for two seconds
    Suggest {
        /// Add them
        #[arg(long)]
        apply: bool,
    },
}

/// Some rules.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(crate) struct RuleArgs {
    /// `rq:*`: these keys lie together. `stat:*=jobs`: with the keys of this tag. `bull:{*}:*`: the part in braces is
    /// the tag. `*@2`: database 2. `!cache:*`: later rules do not apply
    #[arg(value_name = "RULE", value_parser = |text: &str| RuleSet::parse([text]))]
    rules: Vec<RuleSet>,
    /// The rules for bullmq, bull, celery, sidekiq, rq, arq or dramatiq
    #[arg(long, value_name = "NAME", value_parser = Preset::named, value_delimiter = ',')]
    preset: Vec<&'static Preset>,
}

impl RuleArgs {
    pub(crate) fn all(&self) -> Vec<PlacementRule> {
        self.rules
            .iter()
            .flat_map(|set| set.rules.clone())
            .chain(self.preset.iter().flat_map(|it| it.rules()))
            .collect()
    }
}
