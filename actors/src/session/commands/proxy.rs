//! PROXY: what this proxy does with a request or a key. It executes nothing.
//!
//! ```text
//! PROXY EXPLAIN MGET a b  ->  command   mget
//!                             handling  split by server, replies merged
//!                             keys      [a, 711, 10.0.0.1:6379], [b, 113, 10.0.0.2:6379]
//!                             servers   [10.0.0.1:6379, primary], [10.0.0.2:6379, primary]
//!                             warnings  ...
//! ```
//!
//! The reply is a map in RESP3, and an array of names and values in RESP2.

use command::{Access, Args, LocalCommand, Plan, ProxyCommand};
use routing::{SlotAssignment, SlotId, SlotTable};

use super::{Call, server};
use crate::router::QueryTable;
use crate::session::reply_writer::ReplyWriter;
use crate::stats::readiness::{Finding, Reason, is_whole};

pub(super) fn run(command: ProxyCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match command {
        ProxyCommand::Explain => explain(call),
        ProxyCommand::Slot => slot(call),
        ProxyCommand::Readiness => {
            call.ask_workers(call.links.workers.readiness(), |findings, reply| {
                write_findings(&findings, reply);
            });
        }
        ProxyCommand::Help => server::help(call, reply),
    }
}

fn write_findings(findings: &[Finding], reply: &mut ReplyWriter<'_>) {
    reply.array(findings.len());
    for finding in findings {
        reply.map(4);
        reply.bulk(b"command");
        reply.bulk(finding.command.as_bytes());
        reply.bulk(b"reason");
        reply.bulk(finding.reason.text().as_bytes());
        reply.bulk(b"calls");
        reply.unsigned(finding.calls);
        reply.bulk(b"example");
        reply.bulk(finding.example.as_bytes());
    }
}

/// `PROXY SLOT key`: the slot of a key and its servers.
fn slot(call: &mut Call<'_>) {
    let key = call.args.get(2).unwrap_or_default();
    let slot = call.worker.current_slot_of(call.client.record.database.get(), key);
    call.ask(call.links.router.send(QueryTable), move |table, reply| {
        let assignment = table.assignment(slot);
        reply.map(4);
        reply.bulk(b"slot");
        reply.integer(slot.number().into());
        reply.bulk(b"state");
        reply.bulk(state(assignment).as_bytes());
        reply.bulk(b"primary");
        reply.bulk(primary(assignment).as_bytes());
        reply.bulk(b"replicas");
        let replicas: Vec<_> = assignment.replica_groups.iter().flatten().collect();
        reply.array(replicas.len());
        for replica in replicas {
            reply.bulk(replica.as_str().as_bytes());
        }
    });
}

fn primary(assignment: &SlotAssignment) -> &str {
    assignment.primary.as_ref().map_or("", |addr| addr.as_str())
}

fn state(assignment: &SlotAssignment) -> &'static str {
    if assignment.is_offline() {
        "offline"
    } else if assignment.is_locked {
        "locked"
    } else if assignment.is_migrating() {
        "migrating"
    } else {
        "normal"
    }
}

/// What the proxy would do with a request.
#[derive(Debug, Default, PartialEq, Eq)]
struct Explanation {
    command: String,
    handling: String,
    keys: Vec<(Vec<u8>, SlotId)>,
    /// The keys that a placement rule concerns, with this rule.
    rules: Vec<(Vec<u8>, String)>,
    /// The slots to whose servers the request is sent.
    slots: Vec<SlotId>,
    may_use_replicas: bool,
    warnings: Vec<String>,
}

fn explain(call: &mut Call<'_>) {
    let explanation = explanation(call, &call.args.skip(2));
    call.ask(call.links.router.send(QueryTable), move |table, reply| {
        explanation.write(&table, reply);
    });
}

fn explanation(call: &Call<'_>, args: &Args<'_>) -> Explanation {
    let commands = &call.worker.commands;
    let placement = call.worker.servers.placement.borrow();
    let slots = placement.of(call.client.record.database.get());
    let mut planned = commands.plan_in(args, slots);
    let reason = Reason::of(&planned.plan);
    if call.worker.servers.has_one_server.get() {
        planned = commands.plan_on_one_server(planned, args, slots);
    }
    let keys = commands.request_keys(args);
    // Commands that are not in the table have the name that the client has given.
    let given = || String::from_utf8_lossy(args.get(0).unwrap_or_default()).to_lowercase();
    let mut explained = Explanation {
        command: planned.command.map_or_else(given, |command| command.name().to_owned()),
        keys: keys.iter().map(|key| (key.to_vec(), slots.current_slot_of(key))).collect(),
        rules: keys
            .iter()
            .filter_map(|key| Some((key.to_vec(), slots.rule_of(key)?.to_string())))
            .collect(),
        ..Explanation::default()
    };
    if let Some(reason) = reason {
        explained.warnings.push(format!("can fail with several servers: {}", reason.text()));
    }
    explained.handling = match &planned.plan {
        Plan::Reject(rejection) => {
            format!("refused: {}", String::from_utf8_lossy(&rejection.to_client()))
        }
        Plan::Forward { slot, access } => {
            let access = call.client.access(*access, call.worker.clock.now_ms());
            explained.may_use_replicas =
                access == Access::Read && !call.worker.settings.is_primary_only;
            explained.slots = vec![*slot];
            "forwarded".to_owned()
        }
        Plan::Publish { slot, .. } => {
            explained.slots = vec![*slot];
            "forwarded to the slot of its channel".to_owned()
        }
        Plan::EvalSha { slot, keys } => {
            let of_keys = keys.as_ref().map(|keys| keys.slots().collect());
            explained.slots = of_keys.unwrap_or_else(|| vec![*slot]);
            "forwarded".to_owned()
        }
        Plan::FanOut(keys) => {
            explained.slots = keys.slots().collect();
            if is_whole(keys) {
                "forwarded, if one server has all its slots".to_owned()
            } else {
                if planned.command.is_some_and(command::Command::is_write) {
                    explained.warnings.push("not atomic over several servers".to_owned());
                }
                "split by server, replies merged".to_owned()
            }
        }
        Plan::NamedBackend => "forwarded to the backend in its first argument".to_owned(),
        Plan::Local(LocalCommand::Blocking) => {
            explained.slots = explained.keys.iter().map(|(_, slot)| *slot).collect();
            "forwarded on a dedicated connection".to_owned()
        }
        Plan::Local(local) if local.runs_alone() => {
            "the proxy sends requests to servers".to_owned()
        }
        Plan::Local(_) => "answered by the proxy".to_owned(),
    };
    explained
}

impl Explanation {
    fn write(&self, table: &SlotTable, reply: &mut ReplyWriter<'_>) {
        reply.map(5 + usize::from(!self.rules.is_empty()));
        reply.bulk(b"command");
        reply.bulk(self.command.as_bytes());
        reply.bulk(b"handling");
        reply.bulk(self.handling.as_bytes());
        reply.bulk(b"keys");
        reply.array(self.keys.len());
        for (key, slot) in &self.keys {
            reply.array(3);
            reply.bulk(key);
            reply.integer(slot.number().into());
            reply.bulk(primary(table.assignment(*slot)).as_bytes());
        }
        let servers = self.servers(table);
        reply.bulk(b"servers");
        reply.array(servers.len());
        for (addr, role) in servers {
            reply.array(2);
            reply.bulk(addr.as_bytes());
            reply.bulk(role.as_bytes());
        }
        let warnings = self.warnings(table);
        reply.bulk(b"warnings");
        reply.array(warnings.len());
        for warning in warnings {
            reply.bulk(warning.as_bytes());
        }
        if !self.rules.is_empty() {
            reply.bulk(b"rules");
            reply.array(self.rules.len());
            for (key, rule) in &self.rules {
                reply.array(2);
                reply.bulk(key);
                reply.bulk(rule.as_bytes());
            }
        }
    }

    /// The servers that can get the request or a part of it, with their roles.
    fn servers<'t>(&self, table: &'t SlotTable) -> Vec<(&'t str, &'static str)> {
        let mut servers = Vec::new();
        let mut add = |addr: &'t str, role| {
            if !addr.is_empty() && !servers.contains(&(addr, role)) {
                servers.push((addr, role));
            }
        };
        for slot in &self.slots {
            let assignment = table.assignment(*slot);
            if self.may_use_replicas && !assignment.is_migrating() {
                for replica in assignment.replica_groups.iter().flatten() {
                    add(replica.as_str(), "replica");
                }
            }
            add(primary(assignment), "primary");
        }
        servers
    }

    fn warnings(&self, table: &SlotTable) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        if self.servers(table).iter().any(|(_, role)| *role == "replica") {
            warnings.push("a replica may not have the latest writes".to_owned());
        }
        let mut slots = self.slots.clone();
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            match state(table.assignment(slot)) {
                "offline" => warnings.push(format!("slot {slot} is offline: the request fails")),
                "locked" => warnings.push(format!("slot {slot} is locked: the request waits")),
                "migrating" => {
                    warnings.push(format!("slot {slot} migrates: its keys are moved first"));
                }
                _ => {}
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use command::Protocol;

    use super::*;
    use crate::session::reply_writer::written;

    #[test]
    fn reads_can_go_to_replicas_unless_their_slot_migrates() {
        let mut table = SlotTable::offline();
        let slots = [1, 2].map(|slot| SlotId::new(slot).unwrap());
        let assignment = SlotAssignment {
            replica_groups: vec![vec!["h:2".parse().unwrap()]],
            ..SlotAssignment::primary_only("h:1".parse().unwrap(), 1)
        };
        table.fill(1, [(slots[0], assignment)]).unwrap();
        let explained = Explanation {
            slots: slots.into(),
            may_use_replicas: true,
            keys: vec![(b"k".to_vec(), slots[0])],
            ..Explanation::default()
        };
        assert_eq!(explained.servers(&table), [("h:2", "replica"), ("h:1", "primary")]);
        let warnings = explained.warnings(&table);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[1].contains("slot 2 is offline"), "{warnings:?}");
        let reply = written(Protocol::Resp3, |reply| explained.write(&table, reply));
        assert!(reply.starts_with("%5\r\n$7\r\ncommand\r\n$0\r\n"), "{reply}");
        assert!(reply.contains("*3\r\n$1\r\nk\r\n:1\r\n$3\r\nh:1\r\n"), "{reply}");
    }
}
