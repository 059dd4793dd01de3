//! The commands of `keyway admin placement`.

use clap::{Args, Subcommand};
use routing::placement::{PlacementRule, Preset, RuleSet, unescaped};

/// A command for placement rules.
#[derive(Subcommand)]
pub(crate) enum PlacementCommand {
    /// Show the rules in their order, and the scripts for which an operator vouches
    List,
    /// Add rules. Keys that get another server are moved, and their requests wait meanwhile
    Add {
        #[command(flatten)]
        rules: RuleArgs,
        #[command(flatten)]
        change: ChangeArgs,
        /// Put the new rules before this rule [default: last, but before rules for all keys]
        #[arg(long, value_name = "RULE")]
        before: Option<PlacementRule>,
    },
    /// Remove rules. Keys that get another server are moved, and their requests wait meanwhile
    Remove {
        #[command(flatten)]
        rules: RuleArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Suggest the rules that the recorded requests need. The exit status says whether these rules
    /// make the application ready for several servers: 0 ready, 3 unknown, 4 not ready
    Suggest {
        /// Add the suggested rules
        #[arg(long)]
        apply: bool,
        /// Leave the keys with this prefix spread, because no script uses them. Repeat it for more prefixes
        #[arg(
            long,
            value_name = "PREFIX",
            value_parser = |text: &str| unescaped(text).map(|_| text.to_owned())
        )]
        spread: Vec<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Forget the recorded requests of a command or a script, so that they need no rule. They are recorded again when they recur
    Dismiss {
        /// The command, the function, or the first eight digits of the script, as `suggest` shows them
        #[arg(required_unless_present = "all")]
        command: Option<String>,
        /// Only those with a key that begins like this
        #[arg(
            long,
            value_name = "PREFIX",
            value_parser = |text: &str| unescaped(text).map(|_| text.to_owned())
        )]
        prefix: Option<String>,
        /// Forget the requests of all commands and scripts
        #[arg(long, conflicts_with = "command")]
        all: bool,
    },
    /// Declare that a script needs no further rule: it only uses keys in the slot of those that it declares. If that is wrong, it misses keys without an error
    Vouch {
        /// The 40 digits of the script, as `suggest` shows them
        digest: String,
        /// Take that back
        #[arg(long)]
        withdraw: bool,
    },
}

impl PlacementCommand {
    pub(crate) fn is_confirmed(&self) -> bool {
        match self {
            Self::List | Self::Dismiss { .. } | Self::Vouch { .. } => false,
            Self::Add { change, .. }
            | Self::Remove { change, .. }
            | Self::Suggest { change, .. } => change.yes,
        }
    }
}

/// How rules are changed.
#[derive(Args)]
pub(crate) struct ChangeArgs {
    /// Only show how many keys would move, and for how long their requests would wait
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Change the rules even if requests would wait for more than 30 seconds, if other programs
    /// use the servers, or if joins gather many keys that are spread today
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Some rules.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(crate) struct RuleArgs {
    /// `rq:*` puts the matching keys into one slot, and `stat:*=jobs` into the slot of the tag
    /// `jobs`. `bull:{*}:*` uses the part in braces as the hash tag. `*@2` matches all keys of
    /// database 2. `!cache:*` exempts keys from later rules. After `@join:`, a rule matches the bytes
    /// that are hashed so far, and so separates no keys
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
            .chain(self.preset.iter().flat_map(|preset| preset.rules()))
            .collect()
    }
}
