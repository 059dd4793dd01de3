//! Checks before the first start that clients can access the keys that the servers already have.
//!
//! A proxy that distributes the slots over servers does not know where their keys are. If a server has keys of
//! slots that another one would get, clients could not access them, and would write new keys of the same name.
//!
//! Bounds: the probe at start returns the number of keys. A server that has any is examined for at most
//! [`TIMEOUT`]; see [`net::sample`].

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use actors::worker::Settings;
use admin_api::SlotSet;
use config::Config;
use net::client::within;
use net::sample::sample;
use routing::{BackendAddr, SlotId, SlotTable};
use slog::{Logger, info};

use crate::proxy::backends::Probed;
use crate::start::{Listed, RefusedStart, primaries};

/// The timeout to examine a server.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum length of a key in an error.
const KEY_CHARS_MAX: usize = 40;

/// The examined keys of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Examined {
    addr: BackendAddr,
    /// The number of keys of the server.
    keys: u64,
    /// The number of examined keys.
    count: usize,
    slots: BTreeSet<SlotId>,
    /// The number of examined keys in slots of other servers.
    strays: usize,
    /// One of the stray keys.
    example: String,
}

/// Refuses the start if a server has keys of slots that the table assigns to another one. Returns whether all
/// servers could be examined.
pub(crate) async fn check(
    settings: &Settings,
    table: &SlotTable,
    probed: &[Probed],
    log: &Logger,
) -> Result<bool, RefusedStart> {
    // A single server gets all slots, so it cannot have stray keys.
    if probed.len() < 2 || settings.config.allow_stray_keys {
        return Ok(true);
    }
    let mut is_complete = true;
    let mut tasks = Vec::new();
    for (addr, report) in probed {
        let Ok(report) = report else {
            is_complete = false;
            continue;
        };
        if report.databases.is_empty() {
            continue;
        }
        let addr = addr.clone();
        let databases = report.databases.clone();
        let credentials = settings.credentials_of(&addr).clone();
        let table = table.clone();
        tasks.push(net::spawn(async move {
            let mut examined =
                Examined::new(addr.clone(), databases.iter().map(|database| database.keys).sum());
            let placement = table.placement();
            let visit = |database, key: &[u8]| {
                examined.add(key, placement.of(database).current_slot_of(key), &table);
            };
            let result = within(TIMEOUT, sample(&addr, &credentials, &databases, visit)).await;
            (examined, result)
        }));
    }
    let mut servers = Vec::new();
    for task in tasks {
        let Ok((examined, result)) = task.await else { continue };
        if let Err(error) = result {
            is_complete = false;
            info!(log, "the keys of a backend could not be examined"; "backend" => %examined.addr,
                "error" => %error);
        }
        servers.push(examined);
    }
    if servers.iter().all(|server| server.strays == 0) {
        return Ok(is_complete);
    }
    Err(RefusedStart::StrayKeys(explain(&servers, &primaries(table), &settings.config)))
}

impl Examined {
    fn new(addr: BackendAddr, keys: u64) -> Self {
        Self { addr, keys, count: 0, slots: BTreeSet::new(), strays: 0, example: String::new() }
    }

    fn add(&mut self, key: &[u8], slot: SlotId, table: &SlotTable) {
        self.count += 1;
        self.slots.insert(slot);
        if table.assignment(slot).primary.as_ref() != Some(&self.addr) {
            if self.strays == 0 {
                self.example = String::from_utf8_lossy(key).chars().take(KEY_CHARS_MAX).collect();
                self.example = self.example.escape_debug().to_string();
            }
            self.strays += 1;
        }
    }
}

/// The error text, with the commands that solve the problem.
fn explain(servers: &[Examined], given: &[BackendAddr], config: &Config) -> String {
    let mut text = String::new();
    for Examined { addr, keys, count, strays, example, .. } in
        servers.iter().filter(|server| server.strays > 0)
    {
        let _ = writeln!(
            text,
            "{addr} (keys: {keys}): {strays} of {count} examined keys, such as `{example}`, are \
             in slots that other servers would get, so clients could not access them"
        );
    }
    match order(servers) {
        Some(order) => {
            let added: Vec<_> = given.iter().filter(|addr| !order.contains(addr)).collect();
            let advice = if added.is_empty() {
                "these servers already share the slots in another order:\n  keyway proxy"
            } else {
                "start with the servers that have keys, then move slots to the others:\n  \
                 keyway proxy"
            };
            text.push_str(advice);
            let _ = write!(text, " {}", Listed(&order, " "));
            let admin = &config.admin_addr;
            let is_default = *admin == Config::default().admin_addr;
            let proxy = if is_default { String::new() } else { format!(" --proxy {admin}") };
            for (index, addr) in added.iter().enumerate() {
                let slots = share(order.len(), added.len(), index);
                let _ = write!(
                    text,
                    "\n  keyway admin{proxy} slots move --slots {slots} --to {addr} --wait"
                );
            }
        }
        None => text.push_str(
            "if a proxy already serves these servers, start with its slots:\n  \
             keyway admin --proxy HOST:PORT slots --json > slots.json\n  \
             keyway proxy --fillslots slots.json",
        ),
    }
    text.push_str("\nto start without access to such keys, set KEYWAY_ALLOW_STRAY_KEYS=true");
    text
}

/// The servers with keys in the order in which each would get the slots of its keys, if there is one.
fn order(servers: &[Examined]) -> Option<Vec<BackendAddr>> {
    let mut servers: Vec<&Examined> =
        servers.iter().filter(|server| !server.slots.is_empty()).collect();
    servers.sort_by_key(|server| server.slots.first());
    let order: Vec<BackendAddr> = servers.iter().map(|server| server.addr.clone()).collect();
    let table = SlotTable::spread(&order).ok()?;
    let owns = |server: &&Examined| {
        server
            .slots
            .iter()
            .all(|slot| table.assignment(*slot).primary.as_ref() == Some(&server.addr))
    };
    servers.iter().all(owns).then_some(order)
}

/// The slots for one of several added servers: the same number from each of the present ones, so that all have
/// about the same number afterwards.
fn share(present: usize, added: usize, index: usize) -> SlotSet {
    let all: Vec<SlotId> = SlotId::all().collect();
    let mut slots = Vec::new();
    for owner in 0..present {
        // The first slot of a present server, computed as in `SlotTable::spread`.
        let start = |owner: usize| (owner * all.len()).div_ceil(present);
        let owned = all.get(start(owner)..start(owner + 1)).unwrap_or_default();
        // The slots of each present server are cut into `present + added` equal parts. It keeps the
        // first `present` of them, and each added server gets one of the others.
        let part = |index: usize| owned.len() * (present + index) / (present + added);
        slots.extend_from_slice(owned.get(part(index)..part(index + 1)).unwrap_or_default());
    }
    SlotSet::of(slots)
}

#[cfg(test)]
mod tests;
