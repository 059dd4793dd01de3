//! `/keyway/readiness`: the commands that work only because one server has all slots, and scripts.

use std::fmt;

use routing::KeySpace;
use routing::placement::{KeyUsage, Placement, RuleSet, UseKind};
use serde::{Deserialize, Serialize};

use crate::client::{ApiError, AuthenticatedClient, parse};
use crate::placement::joined_commands;
use crate::stats::Stats;

/// The path of the report.
pub const READINESS_PATH: &str = "/keyway/readiness";

/// The commands that run scripts and functions.
pub const SCRIPT_COMMANDS: [&str; 6] =
    ["eval", "evalsha", "fcall", "eval_ro", "evalsha_ro", "fcall_ro"];

/// What a proxy reports at [`READINESS_PATH`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadinessReport {
    /// The server that has all slots, if there is one and no slot migrates.
    pub only_server: Option<String>,
    /// The commands, the most frequent first.
    pub commands: Vec<UnreadyCommand>,
    /// The number of databases that clients may select. `None` from earlier versions, which do not support
    /// `migrate_allows_eviction` either.
    pub databases: Option<u32>,
    /// The proxy can take part in the switch of slots that another proxy has copied. False from
    /// earlier versions.
    pub supports_copy: bool,
    /// Its placement rules.
    #[serde(skip_serializing_if = "RuleSet::is_empty")]
    pub placement: RuleSet,
    /// The name of its connections to servers. Empty from earlier versions.
    pub connection_name: String,
    /// The servers on which the proxy may also have connections without `connection_name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unnamed_on: Vec<String>,
    /// A script that was seen to use undeclared keys of other slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub straying_script: Option<String>,
    /// Scripts declare keys of several slots.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_cross_slot_scripts: bool,
}

/// The beginning of [`connection_name`].
pub const PROXY_NAME_PREFIX: &str = "keyway-proxy:";

/// The name of the connections of a proxy, from its model. The token distinguishes proxies with the same address.
#[must_use]
pub fn connection_name(admin_addr: &str, token: &str) -> String {
    format!("{PROXY_NAME_PREFIX}{token:.8}@{admin_addr}")
        .replace(|letter: char| !letter.is_ascii_graphic(), "_")
}

/// A program that uses the keys of a server, and would not learn that their slots have moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherClient {
    /// The server.
    pub server: String,
    /// The admin address of a proxy, or the host of an application.
    pub addr: String,
    /// The client is a proxy of Keyway.
    pub is_proxy: bool,
    /// The name of its connections or of its library, if it has one.
    pub name: String,
    /// One of its commands; empty for a proxy, and for a client that only sends PING.
    pub command: String,
    /// The client may use no keys, or may be a proxy that takes part but does not name its
    /// connections.
    pub is_uncertain: bool,
}

impl fmt::Display for OtherClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, addr, name, command, .. } = self;
        if self.is_proxy {
            return write!(f, "the proxy {addr} uses {server}, and does not take part");
        }
        let client =
            if name.is_empty() { "a client".to_owned() } else { format!("the client {name}") };
        if command.is_empty() {
            return write!(
                f,
                "{client} on {addr} keeps an idle connection to {server}, and may be an \
                 application or an older proxy"
            );
        }
        write!(f, "{client} on {addr} sends {command} directly to {server}")?;
        if self.is_uncertain {
            f.write_str(", unless it is a proxy that does not name its connections")
        } else {
            Ok(())
        }
    }
}

impl ReadinessReport {
    /// Whether clients use scripts or functions.
    #[must_use]
    pub fn has_scripts(&self) -> bool {
        self.commands.iter().any(|command| command.is_script)
    }

    /// Adds what the recorded requests show under the proxy's placement rules.
    ///
    /// `commands` only counts since the start of the proxy, while the records in `usage` can be
    /// older. So the records fill in what `commands` lacks. `splits_transactions` says whether the
    /// proxy splits transactions whose keys are in several slots.
    pub fn add_records(&mut self, usage: &KeyUsage, splits_transactions: bool) {
        let placement = Placement::new(KeySpace::Codis, &self.placement.rules);
        // A link is a record of keys that were used together. These links have keys that the rules
        // can put into different slots.
        let apart = Vec::from_iter(usage.links.iter().filter(|link| {
            !(splits_transactions && link.kind == UseKind::Splittable) && link.is_apart(&placement)
        }));
        self.straying_script = apart
            .iter()
            .find(|link| link.kind == UseKind::Undeclared)
            .map(|link| link.command.clone());
        self.has_cross_slot_scripts = apart.iter().any(|link| link.kind == UseKind::Declared);
        let recorded = |command: &str, calls, is_script| UnreadyCommand {
            command: command.to_owned(),
            reason: if is_script {
                "it may use keys that it does not declare"
            } else {
                "its keys are in several slots"
            }
            .to_owned(),
            calls,
            is_script,
            ..UnreadyCommand::default()
        };
        // The records are only used if `commands` lists nothing but scripts, so that no request is
        // counted twice.
        if self.only_server.is_some() && self.commands.iter().all(|command| command.is_script) {
            let refused = apart.iter().filter(|link| link.kind != UseKind::Undeclared);
            self.commands.extend(joined_commands(
                refused.map(|link| recorded(&link.command, link.calls, false)),
            ));
        }
        if !usage.scripts.is_empty() && !self.has_scripts() {
            self.commands.push(recorded(
                "eval",
                usage.scripts.values().fold(0, |sum, script| script.calls.saturating_add(sum)),
                true,
            ));
        }
    }

    /// Reads the report of a proxy. Earlier versions do not list scripts, so those come from their statistics.
    ///
    /// # Errors
    /// A request failed, or the proxy has no such report.
    pub async fn read(proxy: &AuthenticatedClient) -> Result<Self, ApiError> {
        let mut report: Self = parse(&proxy.page(READINESS_PATH, &[]).await?)?;
        // A report without `databases` is from an earlier version, which lists no scripts.
        if report.databases.is_none() {
            let stats: Stats = parse(&proxy.get("stats/{xauth}/1").await?)?;
            let called = stats.ops.cmd.into_iter().map(|ops| UnreadyCommand {
                command: ops.opstr.to_lowercase(),
                calls: ops.calls,
                is_script: true,
                ..UnreadyCommand::default()
            });
            let is_script =
                |called: &UnreadyCommand| SCRIPT_COMMANDS.contains(&called.command.as_str());
            report.commands.extend(called.filter(is_script));
        }
        Ok(report)
    }
}

/// A command that would fail with several servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreadyCommand {
    /// Its full name in lower case.
    pub command: String,
    /// Why the command would fail.
    pub reason: String,
    /// The number of such requests since the start of the proxy.
    pub calls: u64,
    /// The first such request: the command and its keys, shortened.
    pub example: String,
    /// The command runs scripts or functions, and is listed with any number of servers.
    pub is_script: bool,
}
