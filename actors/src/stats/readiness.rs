//! The commands that work only because one server has all slots.
//!
//! Users who start with one server learn here what to change before they add a second one: `PROXY
//! READINESS`, the live page and `keyway admin readiness` show the findings.
//!
//! Pure. Requests with keys in one slot never get here. With `cross_slot = "strict"` there is nothing to
//! record, because such commands fail.
//!
//! Scripts and functions are listed with any number of servers. They come from the counters of their commands.
//!
//! Bounds: one entry per command and reason, each with an example of [`EXAMPLE_KEYS_MAX`] shortened keys.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use command::{Args, Command, CommandId, CommandTable, FanOutRequest, Plan, Rejection};
use routing::placement::{Dismissal, KeyLinks, Placement, UseKind};

/// The most keys in an example.
const EXAMPLE_KEYS_MAX: usize = 4;

/// The most characters of a key in an example.
const EXAMPLE_KEY_CHARS_MAX: usize = 24;

/// Why a command would fail if its keys were on several servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The keys of the request are in several slots.
    Keys,
    /// The command belongs to a module, and its keys are unknown or not among its arguments.
    UnknownKeys,
    /// The command uses a search index, and no rule keeps its database in one slot.
    Index,
    /// A BY or GET pattern of SORT selects keys in other slots.
    Patterns,
    /// The keys of the transaction, or of WATCH, are in several slots.
    Transaction,
    /// The command concerns all servers, but is part of a transaction.
    AllServers,
    /// The command runs a script or a function. The proxy only sees the declared keys.
    Script,
}

impl Reason {
    /// The reason in words.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Keys => "its keys are in several slots",
            Self::UnknownKeys | Self::Index => "the proxy cannot find all its keys in the request",
            Self::Patterns => "its BY or GET pattern selects keys in other slots",
            Self::Transaction => "the keys of its transaction are in several slots",
            Self::AllServers => "it concerns all servers and is part of a transaction",
            Self::Script => "it may use keys that it does not declare",
        }
    }

    /// Why a plan would be refused with several servers.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        match plan {
            Plan::Reject(Rejection::CrossSlot) => Some(Self::Keys),
            Plan::Reject(Rejection::SortBy | Rejection::SortGet) => Some(Self::Patterns),
            Plan::Reject(rejection) if rejection.is_about_slots() => Some(Self::UnknownKeys),
            Plan::FanOut(keys) => is_whole(keys).then_some(Self::Keys),
            _ => None,
        }
    }
}

/// Whether a request has keys in several slots and cannot be split.
#[inline]
pub(crate) fn is_whole(keys: &FanOutRequest) -> bool {
    keys.kind().is_none()
}

/// A command that would fail with several servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The full name of the command, in lower case.
    pub command: String,
    /// Why the command would fail.
    pub reason: Reason,
    /// The number of such requests since the start.
    pub calls: u64,
    /// The first such request: the command and its keys, shortened.
    pub example: String,
}

#[derive(Debug)]
struct Entry {
    calls: u64,
    example: String,
}

/// A command of the table, or the name of a command that a server has described.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Listed(CommandId),
    Learned(String),
}

impl Name {
    fn text<'n>(&'n self, commands: &'n CommandTable) -> &'n str {
        match self {
            Self::Listed(id) => commands.get(*id).map_or("", Command::name),
            Self::Learned(name) => name,
        }
    }
}

/// The findings of one worker.
// BOUND: the number of commands of the servers times the number of reasons.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    entries: BTreeMap<(Name, Reason), Entry>,
}

impl Readiness {
    /// Counts a request. Returns whether it is the first of its kind.
    pub(crate) fn note(
        &mut self,
        commands: &CommandTable,
        command: Option<&Command>,
        reason: Reason,
        args: &Args<'_>,
    ) -> bool {
        let given = || String::from_utf8_lossy(args.get(0).unwrap_or_default()).to_lowercase();
        let name =
            command.map_or_else(|| Name::Learned(given()), |command| Name::Listed(command.id()));
        let entry = self.entries.entry((name, reason)).or_insert_with_key(|(name, _)| Entry {
            calls: 0,
            example: example(commands, name.text(commands), args),
        });
        entry.calls += 1;
        entry.calls == 1
    }

    /// Forgets what new placement rules have fixed.
    pub(crate) fn retain_apart(&mut self, links: &KeyLinks, placement: &Placement) {
        let apart = Vec::from_iter(
            links.iter().filter(|link| link.is_apart(placement)).map(|link| link.kind),
        );
        // The findings do not name their keys. So those of a kind stay as long as any link of that
        // kind is still apart, or links were dropped and may be.
        let remains =
            |other| links.dropped > 0 || apart.contains(&UseKind::Atomic) || apart.contains(&other);
        self.entries.retain(|(_, reason), _| match reason {
            Reason::Keys | Reason::Patterns | Reason::Index => remains(UseKind::Declared),
            Reason::Transaction => remains(UseKind::Splittable),
            _ => true,
        });
    }

    /// Forgets the commands that an operator has dismissed.
    pub(crate) fn dismiss(&mut self, commands: &CommandTable, dismissal: &Dismissal) {
        self.entries.retain(|(name, _), _| !dismissal.takes_command(name.text(commands)));
    }

    pub(crate) fn findings(&self, commands: &CommandTable) -> Vec<Finding> {
        let findings = self.entries.iter().map(|((name, reason), entry)| Finding {
            command: name.text(commands).to_owned(),
            reason: *reason,
            calls: entry.calls,
            example: entry.example.clone(),
        });
        findings.collect()
    }
}

/// The command and its first keys. Values are left out, because they may be private.
fn example(commands: &CommandTable, name: &str, args: &Args<'_>) -> String {
    let mut text = name.replace('|', " ").to_uppercase();
    let keys = commands.request_keys(args);
    for key in keys.iter().take(EXAMPLE_KEYS_MAX) {
        let key = key.escape_ascii().to_string();
        let _ = match key.get(..EXAMPLE_KEY_CHARS_MAX) {
            Some(start) if start.len() < key.len() => write!(text, " {start}…"),
            _ => write!(text, " {key}"),
        };
    }
    if keys.len() > EXAMPLE_KEYS_MAX {
        text.push_str(" …");
    }
    text
}

/// The findings for the commands that have run scripts and functions, each with its number of forwarded requests.
pub(crate) fn scripts(calls: BTreeMap<String, u64>) -> Vec<Finding> {
    let findings = calls.into_iter().map(|(command, calls)| Finding {
        example: format!("{} …", command.to_uppercase()),
        command,
        reason: Reason::Script,
        calls,
    });
    findings.collect()
}

/// Joins the findings of all workers, the most frequent first.
pub(crate) fn joined(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut joined: BTreeMap<(String, Reason), Finding> = BTreeMap::new();
    for finding in findings {
        match joined.get_mut(&(finding.command.clone(), finding.reason)) {
            Some(known) => known.calls += finding.calls,
            None => {
                joined.insert((finding.command.clone(), finding.reason), finding);
            }
        }
    }
    let mut joined: Vec<_> = joined.into_values().collect();
    joined.sort_by_key(|finding| std::cmp::Reverse(finding.calls));
    joined
}

#[cfg(test)]
mod tests {
    use resp::request::{RequestFramer, RequestLimits};

    use super::*;

    pub(crate) fn note(readiness: &mut Readiness, table: &CommandTable, line: &str) {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(&mut frame, &words);
        RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
        let args = Args::new(&frame, &spans);
        let planned = table.plan(&args);
        if let Some(reason) = Reason::of(&planned.plan) {
            readiness.note(table, planned.command, reason, &args);
        }
    }

    #[test]
    fn only_requests_that_need_one_server_are_counted() {
        let table = CommandTable::load().unwrap();
        let mut readiness = Readiness::default();
        let long = "k".repeat(30);
        for line in [
            "SUNION {a}1 {a}2",
            "MGET a b",
            "GET a",
            "NOSUCH a b",
            &format!("SUNION a {long}"),
            "SUNION x y",
            "MSETNX a secret b secret c secret d secret e secret",
            "SORT a BY weight_*",
        ] {
            note(&mut readiness, &table, line);
        }
        let found =
            joined(readiness.findings(&table).into_iter().chain(readiness.findings(&table)));
        let shown: Vec<_> =
            found.iter().map(|found| (&*found.example, found.reason, found.calls)).collect();
        let shortened = format!("SUNION a {}…", "k".repeat(24));
        let expected = [
            (&*shortened, Reason::Keys, 4),
            ("MSETNX a b c d …", Reason::Keys, 2),
            ("SORT a", Reason::Patterns, 2),
        ];
        assert_eq!(shown, expected);
    }
}
