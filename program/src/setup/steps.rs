//! The steps that bring the machines to a new state of the site. Pure.
//!
//! ```text
//! new machines ─► load balancer ─► the old machine leaves ─► other machines, in turn ─► keys ─► restarts, in turn ─► check
//! ```

use std::net::Ipv4Addr;

use config::BackendUrl;

use super::Host;
use super::files::{BALANCER_FOLDER, SSH_SCRIPT, quoted};
use super::plan::{DIR, Step};
use super::rotation::{Rotation, Stage};
use super::site::Site;
use super::update::Update;
use crate::cli::SiteTask;

/// A site that has just been changed needs some seconds to settle.
const HEALTH: &str = "keyway admin health --wait 120";

/// The options of `apply` that leave the servers alone which `setup` has not installed.
const OWN_SERVERS: &str = "--within 'rediss://*:638[1-5]'";

/// The options of `apply` with which it neither adds nor removes a server.
const SAME_SERVERS: &str = "--no-add --within none";

/// A list of steps that is being made.
pub(super) struct Steps<'s> {
    update: &'s Update,
    site: &'s Site,
    list: Vec<Step>,
    /// A machine that is leaving or being replaced, so that its health does not count.
    absent: Option<&'s Host>,
    /// The machine of the last step. The next check waits for its proxy.
    last: Option<&'s Host>,
}

/// What a task has to do besides installing the files that have changed.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    /// The operator may have edited any file.
    pub(super) installs_all: bool,
    /// An earlier task may have left the groups unfinished.
    pub(super) applies_groups: bool,
    pub(super) upgrades_keyway: bool,
}

fn on_machine(host: &Host, task: &str) -> String {
    format!("{DIR}/{SSH_SCRIPT} {host} {task}")
}

fn apply(options: &str) -> String {
    format!("keyway admin apply {DIR}/groups.toml --yes --wait {options}")
}

fn joined<'h>(hosts: impl IntoIterator<Item = &'h Host>) -> String {
    Vec::from_iter(hosts.into_iter().map(Host::as_str)).join(",")
}

impl<'s> Steps<'s> {
    pub(super) fn new(update: &'s Update) -> Self {
        Self { update, site: &update.site, list: Vec::new(), absent: None, last: None }
    }

    pub(super) fn of_new_site(mut self) -> Vec<Step> {
        let site = self.site;
        for host in site.hosts() {
            self.add(
                format!("Install {host}"),
                [on_machine(host, "package"), on_machine(host, "install")],
            );
        }
        self.install_balancers();
        let all_run = Some(format!("{HEALTH} --with {}", joined(site.hosts())));
        let trust = if site.has_plain_clients {
            String::new()
        } else {
            format!(", and trust {DIR}/ca.crt")
        };
        let connection = format!("Applications connect to the URL in {DIR}/client.url{trust}.");
        let existing = site.existing.first().and_then(|url| url.parse::<BackendUrl>().ok());
        if let Some(old) = &existing {
            let serve = format!("keyway admin group ensure {}", quoted(&old.addr));
            self.add("Serve the keys of the existing server", [serve]).check.clone_from(&all_run);
            let check = "Let them run, and check their commands with `keyway admin readiness`.";
            self.pause(
                "Switch all applications to Keyway",
                vec![connection.clone(), check.to_owned()],
            );
        }
        if existing.is_some() {
            self.add("Move the keys to the new servers", [apply("--primaries")]);
        } else {
            self.add("Create the groups", [apply("--primaries")]).check = all_run;
        }
        if !site.is_cache
            && let Some(first) = site.hosts().next()
        {
            let commands = ["keyway admin durability on".to_owned(), on_machine(first, "backup")];
            self.add("Let writes wait for a replica, and take the first backup", commands);
        }
        let result = self.check_result();
        if existing.is_none() {
            result.notes.push(connection);
        }
        self.list
    }

    /// Empty if there is nothing to do.
    pub(super) fn of_change(
        mut self,
        before: &Site,
        task: &'s SiteTask,
        scope: Scope,
    ) -> Vec<Step> {
        let site = self.site;
        let old = task.replace.as_ref().or(task.remove.as_ref());
        self.absent = old;
        let is_new = |host: &Host| !before.has(host) || old == Some(host);
        if scope.upgrades_keyway {
            for host in site.hosts().filter(|host| !is_new(host)) {
                self.add_for(host, "Upgrade Keyway on", [on_machine(host, "package")]);
            }
        }
        // Before anything leaves, because this fails if the new machine is not ready.
        for host in site.hosts().filter(|host| is_new(host)) {
            self.add(format!("Install Keyway on {host}"), [on_machine(host, "package")]);
        }
        let leaving = old.filter(|old| !site.has(old));
        if let Some(old) = leaving {
            self.install_balancers();
            self.take_out(old);
        }
        // The member of etcd comes first, because the others have none to spare until it runs.
        let joins =
            |host: &Host| site.has_member(host) && (is_new(host) || !before.has_member(host));
        let mut hosts: Vec<&Host> = site.hosts().collect();
        hosts.sort_by_key(|host| (!joins(host), !is_new(host)));
        for host in hosts {
            if scope.installs_all || self.update.changes(&format!("{host}/")) {
                let join = joins(host).then(|| on_machine(host, "join-etcd"));
                self.add_for(
                    host,
                    "Install",
                    join.into_iter().chain([on_machine(host, "install")]),
                );
            }
        }
        if leaving.is_none() && (scope.installs_all || self.update.changes(BALANCER_FOLDER)) {
            self.install_balancers();
        }
        if scope.applies_groups || old.is_some() || self.update.changes("groups.toml") {
            let command = apply(&format!("--primaries {OWN_SERVERS}"));
            self.add("Give the servers their roles and keys", [command]);
        }
        if let Some(old) = leaving {
            self.add(
                format!("Stop the servers of {old}, and delete its secrets"),
                [on_machine(old, "erase")],
            );
        }
        self.absent = None;
        self.restart(before, task);
        if !self.list.is_empty() {
            self.check_result();
        }
        self.list
    }

    /// One stage of a change of secrets. `changing` has those that change.
    pub(super) fn of_rotation(mut self, changing: &Rotation, upgrades_keyway: bool) -> Vec<Step> {
        let site = self.site;
        let stage = site.rotation.as_ref().map(|rotation| rotation.stage);
        let title = match stage {
            Some(Stage::Announced) => "Also accept the new secrets on",
            Some(Stage::Switched) => "Use the new secrets on",
            None => "Refuse the old secrets on",
        };
        let changes_trust = changing.authority.is_some() && stage != Some(Stage::Switched);
        for host in site.hosts() {
            let mut commands = Vec::new();
            if upgrades_keyway {
                commands.push(on_machine(host, "package"));
            }
            commands.push(on_machine(host, "install"));
            if changing.server_password.is_some() {
                commands.push(on_machine(host, "passwords"));
            }
            // It only reads the authorities when it starts.
            if changes_trust && site.has_member(host) {
                commands.push(on_machine(host, "restart etcd"));
            }
            self.add_for(host, title, commands);
        }
        if changes_trust {
            self.install_balancers();
        }
        self.check_result();
        if stage == Some(Stage::Announced) && changing.concerns_others() {
            self.pause("Give the new secrets to all other programs", self.new_secrets(changing));
        }
        self.list
    }

    fn new_secrets(&self, new: &Rotation) -> Vec<String> {
        let mut notes = Vec::new();
        if new.client_password.is_some() {
            notes.push(format!("Applications need the new password in {DIR}/client.url."));
        }
        if new.authority.is_some() && !self.site.has_plain_clients {
            notes.push(format!("Applications must trust both authorities in {DIR}/ca.crt."));
        }
        if new.authority.is_some() && self.site.balancers.iter().any(is_on_each_application) {
            notes.push(format!("Each HAProxy needs the new files in {DIR}/{BALANCER_FOLDER}."));
        }
        if new.authority.is_some() || new.admin_password.is_some() {
            notes.push(format!("Prometheus needs {DIR}/prometheus.yml and {DIR}/ca.crt."));
        }
        notes.push(
            "The next steps lock out each program that still has the old secrets.".to_owned(),
        );
        notes
    }

    /// Stops what a machine runs besides its servers, which keep their keys until these have moved.
    fn take_out(&mut self, old: &'s Host) {
        let remove = format!(
            "keyway admin proxies remove {} --force --if-listed",
            quoted(&format!("{}:11080", old.bracketed()))
        );
        let check = self.check(None);
        let title = format!(
            "Stop Keyway and etcd on {old}. If it does not answer, it must be switched off for good"
        );
        self.add(title, [on_machine(old, "leave"), remove]).check = Some(check);
    }

    fn restart(&mut self, before: &Site, task: &'s SiteTask) {
        let server_options = |site: &Site| (site.memory, site.program, site.fsync);
        let mut tasks = Vec::new();
        if task.upgrade {
            tasks.push("upgrade");
        }
        if task.restart {
            tasks.push("restart servers etcd keyway");
        } else if task.upgrade {
            tasks.push("restart servers etcd");
        } else if server_options(before) != server_options(self.site) {
            tasks.push("restart servers");
        }
        let mut has_stopped_servers = false;
        for host in self.site.hosts() {
            let is_rebooted = task.reboot.as_ref() == Some(host);
            let (title, tasks) =
                if is_rebooted { ("Reboot", &["reboot"][..]) } else { ("Restart", &tasks[..]) };
            if tasks.is_empty() {
                continue;
            }
            let mut commands = vec![format!("keyway admin maintenance {host}")];
            commands.extend(tasks.iter().map(|task| on_machine(host, task)));
            self.add_for(host, title, commands);
            self.add(format!("Wait until {host} has all keys"), [apply(SAME_SERVERS)]);
            has_stopped_servers = true;
        }
        if has_stopped_servers {
            let check = self.check(None);
            let command = apply(&format!("--primaries {SAME_SERVERS}"));
            self.add("Return to the listed primaries", [command]).check = Some(check);
        }
    }

    fn install_balancers(&mut self) {
        let (local, remote): (Vec<&Host>, Vec<&Host>) =
            self.site.balancers.iter().partition(|host| is_on_each_application(host));
        let commands = remote.into_iter().map(|host| on_machine(host, "balancer"));
        let step = self.add("Install the settings of HAProxy", commands);
        if !local.is_empty() {
            step.notes.push(format!(
                "For each machine of the application, run: {DIR}/{SSH_SCRIPT} HOST balancer"
            ));
        }
    }

    fn check_result(&mut self) -> &mut Step {
        let check = format!("{HEALTH} --with {}", joined(self.site.hosts()));
        let step = self.add("Check the result", ["keyway admin status".to_owned()]);
        step.check = Some(check);
        step
    }

    /// The check that all machines but `next` are healthy. That one may be broken: its step can be the repair.
    fn check(&self, next: Option<&Host>) -> String {
        let mut excepted: Vec<&Host> = self.absent.into_iter().chain(next).collect();
        excepted.dedup();
        let mut check = HEALTH.to_owned();
        if let Some(last) = self.last.filter(|last| Some(*last) != next) {
            check.extend([" --with ", last.as_str()]);
        }
        if !excepted.is_empty() {
            check.extend([" --except ", &joined(excepted)]);
        }
        check
    }

    /// Adds a step that may disturb one machine.
    fn add_for(&mut self, host: &'s Host, title: &str, commands: impl IntoIterator<Item = String>) {
        let check = self.check(Some(host));
        self.add(format!("{title} {host}"), commands).check = Some(check);
        self.last = Some(host);
    }

    fn pause(&mut self, title: &str, notes: Vec<String>) {
        let step = self.add(title, []);
        step.notes = notes;
        step.is_pause = true;
    }

    fn add(
        &mut self,
        title: impl Into<String>,
        commands: impl IntoIterator<Item = String>,
    ) -> &mut Step {
        let commands = commands.into_iter().collect();
        self.list.push_mut(Step { title: title.into(), commands, ..Step::default() })
    }
}

/// Whether this address stands for an HAProxy on each machine of the application.
fn is_on_each_application(balancer: &Host) -> bool {
    balancer.ip() == Some(Ipv4Addr::LOCALHOST.into())
}
