//! Recognizes the steps of an operation in the requests that pass the gates of a site, and holds one of them back.
//!
//! | a step is                               | it is named by               |
//! |-----------------------------------------|------------------------------|
//! | a transaction of the leader in etcd     | its nodes, or `term` if it only checks the epoch |
//! | an update of the proxy behind a gate    | `proxy`                      |
//! | a change that needs several of them     | its first and its last one   |
//! | a command that changes keys or roles    | the command. It counts once between two steps of the other kinds |

use std::sync::{Condvar, Mutex};

use integration::gate::Watch;

/// Parts of the names of the nodes that operations write.
const NODES: [&str; 11] = [
    "/slot-",
    "/group-",
    "/proxy-",
    "/placement",
    "/confirmed-rules",
    "/durability",
    "/access",
    "/import",
    "/backup",
    "/plan",
    "/migrations",
];

/// The same for those that the leader writes all the time.
const NOTES: [&str; 6] = ["/events", "/history-", "/lease", "/failovers", "/newer", "/departed"];

/// The clients of the table use none of them.
const COMMANDS: [&str; 13] = [
    "PSYNC",
    "SET",
    "RESTORE",
    "MIGRATE",
    "RENAME",
    "RENAMENX",
    "UNLINK",
    "DEL",
    "FLUSHALL",
    "SLAVEOF",
    "FUNCTION LOAD",
    "FUNCTION DELETE",
    "CLIENT PAUSE",
];

/// In a transaction, the condition that a key has not changed begins with these bytes.
const CONDITION: &[u8] = b"\x10\x02\x1a";

/// The steps of a site.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The number of the step to hold. `None`: no steps are counted.
    held: Option<usize>,
    /// A part of the name of the step with which the count begins.
    first: &'static str,
    seen: Vec<String>,
}

impl Steps {
    /// Counts steps from the next one whose name contains `first`, and holds the one with this number.
    pub(crate) fn hold(&self, first: &'static str, number: usize) {
        let mut state = self.state.lock().unwrap();
        (state.first, state.held) = (first, Some(number));
    }

    /// The steps so far, including one that is held.
    pub(crate) fn seen(&self) -> Vec<String> {
        self.state.lock().unwrap().seen.clone()
    }

    pub(crate) fn release(&self) {
        self.state.lock().unwrap().held = None;
        self.released.notify_all();
    }
}

impl Watch for Steps {
    fn see(&self, request: &[u8]) {
        let mut state = self.state.lock().unwrap();
        let Some(held) = state.held.filter(|held| state.seen.len() <= *held) else { return };
        let Some(step) = step_of(request) else { return };
        if state.seen.is_empty() && !step.contains(state.first) {
            return;
        }
        let is_command = |step: &&String| step.starts_with(char::is_uppercase);
        let is_planned =
            state.seen.last().is_some_and(|last| last.contains("+plan")) && step != "plan";
        if is_planned || state.seen.iter().rev().take_while(is_command).any(|seen| *seen == step) {
            return;
        }
        state.seen.push(step);
        if state.seen.len() > held {
            drop(self.released.wait_while(state, |state| state.held.is_some()));
        }
    }
}

fn step_of(request: &[u8]) -> Option<String> {
    let has = |part: &[u8]| request.windows(part.len()).any(|window| window == part);
    if has(b"/fillslots/") {
        return Some("proxy".to_owned());
    }
    if has(CONDITION) && has(b"/keyway") {
        let nodes = NODES.iter().filter(|node| has(node.as_bytes()));
        let nodes = Vec::from_iter(nodes.map(|node| node.trim_matches(['/', '-'])));
        return match nodes.is_empty() {
            true => (!NOTES.iter().any(|node| has(node.as_bytes()))).then(|| "term".to_owned()),
            false => Some(nodes.join("+")),
        };
    }
    let text = String::from_utf8_lossy(request);
    let lines = Vec::from_iter(text.split("\r\n"));
    // With this argument, a command only asks whether it is permitted.
    let arrays = lines.windows(5).filter(|lines| lines[0].starts_with('*') && lines[4] != "keyway");
    let mut requests =
        arrays.map(|lines| format!("{} {} ", lines[2], lines[4])).chain([lines[0].to_owned()]);
    requests.find_map(|request| {
        COMMANDS
            .iter()
            .find(|name| request.starts_with(&format!("{name} ")))
            .map(|name| name.replace(' ', "-"))
    })
}
