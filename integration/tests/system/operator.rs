//! What an operator sees and does: `keyway admin`, the problems of `status`, and their remedies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::Duration;

use integration::proxy::program;
use integration::raw_client::encode;
use integration::redis_server::RedisOptions;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayDashboard, RawClient, RedisServer, wait_until};
use serde_json::Value;

use crate::site::{Site, Victim};

/// How long a problem may solve itself before its remedy is used.
const PATIENCE: Duration = Duration::from_secs(12);

/// The pause between two looks at the site.
pub(crate) const LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Problems that only report an option of the site, a loss, or the keys that were kept because of it. The round judges these.
const REPORTS: [&str; 5] =
    ["failed_backup", "evicting_replica", "lost_data", "kept_keys", "keys_without_slots"];

/// Moves take whole quarters of the slots.
pub(crate) const QUARTER: usize = routing::SLOTS / 4;

/// The time for which a probe waits for a reply.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A hash tag for each group with slots: the first fitting number from `first` on.
pub(crate) fn tags_of_groups(owners: &[usize], first: u64) -> Vec<String> {
    let tag_of = |group: &usize| {
        let mut tags = (first..u64::MAX).map(|number| number.to_string());
        tags.find(|tag| owners[routing::slot_of(tag.as_bytes()).index()] == *group).unwrap()
    };
    BTreeSet::from_iter(owners).into_iter().map(tag_of).collect()
}

impl Site {
    fn live_dashboard(&self) -> Option<SocketAddr> {
        (0..self.dashboard_addrs.len())
            .find(|at| !self.down.contains(&Victim::Dashboard(*at)))
            .map(|at| self.dashboard_addrs[at])
    }

    /// The index of the leading dashboard.
    pub(crate) fn leader(&self) -> Option<usize> {
        let product = self.status().ok()?;
        self.dashboard_addrs.iter().position(|addr| product["leader"] == addr.to_string())
    }

    /// Runs `keyway admin`. Returns all its output, as an error if it fails.
    pub(crate) fn admin(&self, line: &str) -> Result<String, String> {
        self.finish_admin(line, self.start_admin(line)?)
    }

    pub(crate) fn start_admin(&self, line: &str) -> Result<Child, String> {
        let mut command = std::process::Command::new(program());
        command.env_clear().env("KEYWAY_PRODUCT_AUTH", self.password()).arg("admin");
        match self.live_dashboard() {
            Some(_) => command.arg(self.dashboard_argument()),
            None if self.dashboard_addrs.is_empty() && !self.down.contains(&Victim::Proxy(0)) => {
                let count = if line.starts_with("slots move") || line.starts_with("placement") {
                    self.proxies.len()
                } else {
                    1
                };
                command.args(
                    self.proxies[..count]
                        .iter()
                        .map(|proxy| format!("--proxy={}", proxy.admin_addr())),
                )
            }
            None => return Err("nobody could execute it".to_owned()),
        };
        Ok(command
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap())
    }

    pub(crate) fn finish_admin(&self, line: &str, child: Child) -> Result<String, String> {
        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        self.note(&format!("keyway admin {line}: {}", text.trim()));
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// The current product.
    pub(crate) fn status(&self) -> Result<Value, String> {
        let product =
            KeywayDashboard::product_at(self.live_dashboard().ok_or("no dashboard runs")?)?;
        if product["outdated_for"].is_null() {
            Ok(product)
        } else {
            Err("the state is outdated".to_owned())
        }
    }

    /// The group of each slot, counted from 0.
    pub(crate) fn owners(&self) -> Vec<usize> {
        let slots =
            integration::AdminClient::connect(self.proxies[0].admin_addr(), self.password())
                .slots();
        let group = |slot: &Value| {
            self.server_at(slot["backend_addr"].as_str().unwrap()) / self.group_size()
        };
        slots.as_array().unwrap().iter().map(group).collect()
    }

    /// Writes to all groups through each proxy that runs.
    pub(crate) fn probe(&self) -> Result<(), String> {
        let names = (0..200).map(|number| format!("probe:{number}"));
        let keys = BTreeMap::from_iter(
            names.map(|key| (routing::slot_of(key.as_bytes()).index() / (QUARTER / 4), key)),
        );
        let requests = Vec::from_iter(keys.values().map(|key| encode(&["SET", key, "1"])));
        for at in (0..self.proxies.len()).filter(|at| !self.down.contains(&Victim::Proxy(*at))) {
            let replies = || {
                let mut client =
                    RawClient::try_connect(self.proxies[at].addr())?.with_deadline(PROBE_TIMEOUT);
                client.try_send(requests.concat())?;
                requests.iter().map(|_| client.try_read_reply()).collect::<Result<Vec<_>, _>>()
            };
            let replies = replies().map_err(|error| format!("proxy {at}: {error}"))?;
            if let Some(reply) = replies.iter().find(|reply| *reply != b"+OK\r\n") {
                return Err(format!("proxy {at}: {}", reply.escape_ascii()));
            }
        }
        Ok(())
    }

    /// Writes some keys through each proxy, all at the same time. Returns for each proxy which writes it has acknowledged.
    pub(crate) fn write_everywhere(
        &self,
        keys: usize,
        key: impl Fn(usize, usize) -> String,
    ) -> Vec<Vec<bool>> {
        let send = |proxy: usize, number| {
            let mut client = RawClient::try_connect(self.proxies[proxy].addr()).ok()?;
            client.try_send(encode(&["SET", &key(proxy, number), "1"])).ok().map(|()| client)
        };
        let clients = Vec::from_iter(
            (0..self.proxies.len())
                .map(|proxy| Vec::from_iter((0..keys).map(|number| send(proxy, number)))),
        );
        let end = Deadline::after(PROBE_TIMEOUT);
        let is_acknowledged = |client: Option<RawClient>| {
            let time = end.remaining().unwrap_or_default() + Duration::from_millis(20);
            client
                .and_then(|client| client.with_deadline(time).try_read_reply().ok())
                .is_some_and(|reply| reply == b"+OK\r\n")
        };
        clients
            .into_iter()
            .map(|of_proxy| of_proxy.into_iter().map(is_acknowledged).collect())
            .collect()
    }

    /// Settles the site, and waits until the replicas of all its groups have all writes.
    pub(crate) fn recover(&mut self) {
        self.settle();
        self.shortened.clear();
        self.wait_for_replicas();
    }

    /// Waits until clients are served and all moves have ended. Uses the first remedy if its problem stays.
    pub(crate) fn settle(&mut self) {
        let mut seen = BTreeMap::new();
        wait_until("Y-4: the site recovers, by itself or by its remedies", 2 * DEADLINE, || {
            let_pass(LOOK_PERIOD);
            if self.rows.has("servers=upgrading") {
                self.upgrade_replicas()?;
            }
            let mut check = || match self.dashboard_addrs.is_empty() {
                true => self.check_moves(),
                false => self.check_product(&mut seen),
            };
            check()?;
            self.probe()?;
            self.proxies.iter().try_for_each(check_connections)?;
            // The probe may have waited for a replica, which has left its set meanwhile.
            check()
        });
    }

    /// Restarts the old servers whose primary has the new version, with that version.
    fn upgrade_replicas(&mut self) -> Result<(), String> {
        let has_version =
            |server: &Value, major: &str| server["version"].as_str().unwrap().contains(major);
        for group in self.status()?["groups"].as_array().unwrap() {
            let servers = group["servers"].as_array().unwrap();
            for replica in servers[1..]
                .iter()
                .filter(|_| has_version(&servers[0], "8.") && group["is_promoting"] == false)
            {
                let at = self.server_at(replica["addr"].as_str().unwrap());
                if self.servers[at].info("server", "redis_version").unwrap().starts_with("7.") {
                    self.note(&format!("server {at} is upgraded"));
                    self.old_logs.extend(self.log_of(Victim::Server(at)));
                    self.servers[at].restart_with(RedisOptions::redis8);
                }
            }
        }
        Ok(())
    }

    /// The remedy of a problem. Without one, the choice that keeps a whole file, or else the first one.
    fn way_on<'p>(&self, problem: &'p Value) -> Option<&'p str> {
        let keeps_whole_file = |choice: &&Value| {
            let order = &choice["order"];
            let Some(addr) = order["addr"].as_str() else { return false };
            if self.shortened.is_empty() {
                return false;
            }
            let is_shortened = self.shortened.contains(&self.server_at(addr));
            // A promotion keeps the file of the named server. The other choices replace that file.
            if order["order"] == "promote" { !is_shortened } else { is_shortened }
        };
        let choices = problem["choices"].as_array().map_or(&[][..], Vec::as_slice);
        let choice = choices.iter().find(keeps_whole_file).or(choices.first());
        problem["remedy"]["command"].as_str().or_else(|| choice?["command"].as_str())
    }

    /// Runs a printed command, and adds the flag that its refusal offers.
    fn follow(&self, command: &str) {
        let line = command.strip_prefix("keyway admin ").unwrap();
        if let Err(refusal) = self.admin(line)
            && let Some((_, flag)) = refusal.rsplit_once("repeat the command with ")
        {
            // If it fails, the problem stays.
            let _ = self.admin(&format!("{line} {}", flag.trim()));
        }
    }

    /// Follows the advice for a primary that is too small.
    fn give_memory(&self, problem: &str) {
        let is_full = |server: &&RedisServer| {
            problem.contains(&format!("{} refuses writes", server.addr()))
                && problem.contains("Raise its maxmemory")
        };
        for server in self.servers.iter().filter(is_full) {
            self.note(problem);
            server.client().command(&["CONFIG", "SET", "maxmemory", "128mb"]);
        }
    }

    fn check_moves(&self) -> Result<(), String> {
        let mut admin =
            integration::AdminClient::connect(self.proxies[0].admin_addr(), self.password());
        let report = admin.get("/api/proxy/slots/moves/{x}").json();
        let Some(open) = report["moves"]
            .as_array()
            .ok_or("no report")?
            .iter()
            .find(|it| it["ended_at"].is_null())
        else {
            return Ok(());
        };
        // The source has lost its data, and the target has a part of it.
        if open["error"].to_string().contains("--stray") {
            self.admin("slots cancel")?;
        }
        Err(format!("a move runs: {}", open["batches"]))
    }

    pub(crate) fn check_product(
        &self,
        seen: &mut BTreeMap<String, Deadline>,
    ) -> Result<(), String> {
        let product = self.status()?;
        let is_open = |it: &&Value| {
            it["kind"] == "leftovers"
                || (it["is_warning"] == false && !REPORTS.iter().any(|kind| it["kind"] == *kind))
        };
        let problems =
            Vec::from_iter(product["details"].as_array().unwrap().iter().filter(is_open));
        if self.rows.has("memory=evicting") {
            problems.iter().for_each(|problem| self.give_memory(problem["text"].as_str().unwrap()));
        }
        seen.retain(|command, _| {
            problems.iter().any(|problem| self.way_on(problem) == Some(command))
        });
        if let Some((problem, command)) =
            problems.iter().find_map(|problem| Some((problem, self.way_on(problem)?)))
        {
            // What was removed would not take part in the next round.
            let patience = if command.contains("remove") { DEADLINE } else { PATIENCE };
            if seen
                .entry(command.to_owned())
                .or_insert(Deadline::after(patience))
                .remaining()
                .is_none()
            {
                self.note(&problem["text"].to_string());
                self.follow(command);
                seen.clear();
            }
        }
        let online = product["proxies"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["is_online"] == true)
            .count();
        let mut servers = product["groups"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|it| &it["servers"].as_array().unwrap()[1..]);
        match () {
            () if !problems.is_empty() => {
                Err(format!("{} {}", product["problems"], product["warnings"]))
            }
            () if product["moving"] != "" || product["migrations"][0].is_object() => {
                Err(product["migrations"].to_string())
            }
            () if online < self.proxies.len() => Err(product["proxies"].to_string()),
            () if servers.any(|it| it["lag"].is_null()) => Err(product["groups"].to_string()),
            () if lacks_member(&product) => Err(format!("in sync: {}", product["in_sync"])),
            () => Ok(()),
        }
    }
}

/// Whether writes are durable, and a replica of a group with slots is not in sync.
fn lacks_member(product: &Value) -> bool {
    let groups = product["groups"].as_array().unwrap().iter().filter(|group| group["slots"] != "");
    let mut replicas = groups.flat_map(|group| &group["servers"].as_array().unwrap()[1..]);
    product["durability"] != "off"
        && replicas
            .any(|replica| !product["in_sync"].as_array().unwrap().contains(&replica["addr"]))
}

/// Each connection of a proxy has its own delay before it connects again.
fn check_connections(proxy: &integration::KeywayProxy) -> Result<(), String> {
    let live = integration::AdminClient::anonymous(proxy.admin_addr()).get("/keyway/live").json();
    if let Some(problem) = live["placement_problem"].as_str() {
        return Err(problem.to_owned());
    }
    let is_open = |backend: &&Value| backend["state"] == "down" || backend["state"] == "connecting";
    live["backends"]
        .as_array()
        .ok_or("no backends")?
        .iter()
        .find(is_open)
        .map_or(Ok(()), |it| Err(it.to_string()))
}
