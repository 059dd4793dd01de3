//! The steps that bring the machines to a new state of the site. Pure.
//!
//! ```text
//! new machines ─► load balancer ─► the old machine leaves ─► other machines, in turn ─► keys ─► restarts, in turn ─► check
//! ```

use std::net::Ipv4Addr;

use config::BackendUrl;

use super::Host;
use super::files::{BALANCER_FOLDER, SSH_SCRIPT, quoted};
use super::plan::{DIR, Duty, Step};
use super::rotation::{Rotation, Stage};
use super::site::Site;
use super::update::Update;
use crate::cli::SiteTask;

/// The command that checks the health. It waits, because a server that has just restarted needs minutes to
/// copy some gigabytes, and to write its file.
const HEALTH: &str = "keyway admin health --wait 600";

/// The options of `apply` that leave the servers alone which `setup` has not installed.
const OWN_SERVERS: &str = "--within 'rediss://*:638[1-5]'";

/// The options of `apply` with which it neither adds nor removes a server.
const SAME_SERVERS: &str = "--no-add --within none";

/// A list of steps that is being made.
pub(super) struct Steps<'s> {
    update: &'s Update,
    site: &'s Site,
    list: Vec<Step>,
    /// The machines that are leaving or being replaced, so that their health does not count.
    absent: Vec<&'s Host>,
    /// The machine of the last step. The next check waits for its proxy.
    last: Option<&'s Host>,
}

/// What a task has to do besides installing the files that have changed.
pub(super) struct Scope {
    /// All machines are installed again, because the operator may have edited any file.
    pub(super) installs_all: bool,
    pub(super) upgrades_keyway: bool,
    /// The open duties of a superseded task. Such a task may also have left any folder and the groups
    /// unfinished.
    pub(super) inherited: Option<Vec<Duty>>,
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
        Self { update, site: &update.site, list: Vec::new(), absent: Vec::new(), last: None }
    }

    pub(super) fn of_new_site(mut self, task: &SiteTask) -> Vec<Step> {
        let site = self.site;
        // The package is installed on all machines first, so that a mistyped host fails before any
        // service runs.
        for host in site.hosts() {
            self.install_keyway(host);
        }
        for host in site.hosts() {
            self.add(format!("Install {host}"), [on_machine(host, "install")]);
        }
        self.install_balancers();
        let duties =
            [Duty::ServeExisting, Duty::SwitchApplications, Duty::CreateGroups, Duty::ProtectKeys];
        self.finish_creation(task, &duties);
        self.check_result();
        self.list
    }

    /// The steps of a new site after its installation, as far as they are among the duties.
    fn finish_creation(&mut self, task: &SiteTask, duties: &[Duty]) {
        let site = self.site;
        let all_run = self.check_of_all();
        let trust = if site.has_plain_clients {
            String::new()
        } else {
            format!(", and trust {DIR}/ca.crt")
        };
        let connection = format!("Applications connect to the URL in {DIR}/client.url{trust}.");
        let existing = task.existing.first().or(site.existing.first());
        let start = self.list.len();
        if let Some(old) = existing.and_then(|url| url.parse::<BackendUrl>().ok()) {
            let serve = format!("keyway admin group ensure {}", quoted(&old.addr));
            let step = self.add("Serve the keys of the existing server", [serve]);
            step.check = Some(all_run);
            step.duty = Some(Duty::ServeExisting);
            let check = "Let them run, and check their commands with `keyway admin readiness`.";
            let notes = vec![connection, check.to_owned()];
            self.pause("Switch all applications to Keyway", notes).duty =
                Some(Duty::SwitchApplications);
            self.add("Move the keys to the new servers", [apply("--primaries")]).duty =
                Some(Duty::CreateGroups);
        } else {
            let step = self.add("Create the groups", [apply("--primaries")]);
            step.check = Some(all_run);
            step.notes.push(connection);
            step.duty = Some(Duty::CreateGroups);
        }
        if !site.is_cache
            && let Some(first) = site.hosts().next()
        {
            let commands = ["keyway admin durability on".to_owned(), on_machine(first, "backup")];
            let step =
                self.add("Let writes wait for a replica, and take the first backup", commands);
            step.duty = Some(Duty::ProtectKeys);
        }
        // All steps were added above. Only those whose duty is asked for stay.
        let is_due = |step: &Step| step.duty.as_ref().is_some_and(|duty| duties.contains(duty));
        let all = self.list.split_off(start);
        self.list.extend(all.into_iter().filter(is_due));
    }

    /// The steps that change an existing site. Empty if there is nothing to do.
    pub(super) fn of_change(
        mut self,
        before: &Site,
        task: &'s SiteTask,
        scope: &'s Scope,
    ) -> Vec<Step> {
        let site = self.site;
        let duties = scope.inherited.as_deref().unwrap_or_default();
        let installs_all = scope.installs_all || scope.inherited.is_some();
        let old = task.replace.as_ref().or(task.remove.as_ref());
        self.absent.extend(old);
        for duty in duties {
            if let Duty::Retire(host) = duty {
                self.absent.push(host);
            }
        }
        let leaving: Vec<&Host> =
            self.absent.iter().copied().filter(|host| !site.has(host)).collect();
        let is_new = |host: &Host| !before.has(host) || old == Some(host);
        let joins = |host: &Host| {
            let is_due = is_new(host)
                || !before.has_member(host)
                || duties.contains(&Duty::JoinEtcd(host.clone()));
            site.has_member(host) && is_due
        };

        // The keys move last, when the machine has already lost its proxy and its member of etcd.
        // The servers of a cache evict keys instead of refusing them.
        if task.remove.is_some() && !site.is_cache {
            // Each machine has the primary of one group.
            let check = format!("{} --room-in {}", self.check(None), site.hosts().count());
            self.add("Check that the other machines have room for the keys", []).check =
                Some(check);
        }
        // This comes before any machine leaves, because it fails if a new machine is not ready.
        for host in site.hosts() {
            if is_new(host) || duties.contains(&Duty::InstallKeyway(host.clone())) {
                self.install_keyway(host);
            } else if scope.upgrades_keyway {
                self.add_for(host, "Upgrade Keyway on", [on_machine(host, "package")]);
            }
        }
        if !leaving.is_empty() {
            self.install_balancers();
        }
        for old in &leaving {
            self.take_out(old);
        }
        // A machine that joins etcd comes first. Until its member runs, etcd could lose its
        // majority if the installation of another machine disturbed a second one.
        let mut hosts: Vec<&Host> = site.hosts().collect();
        hosts.sort_by_key(|host| (!joins(host), !is_new(host)));
        let mut unchanged = Vec::new();
        for host in hosts {
            if joins(host) {
                let commands = [on_machine(host, "join-etcd"), on_machine(host, "install")];
                self.add_for(host, "Install", commands).duty = Some(Duty::JoinEtcd(host.clone()));
            } else if installs_all || self.update.changes(&format!("{host}/")) {
                self.add_for(host, "Install", [on_machine(host, "install")]);
            } else {
                unchanged.push(host);
            }
        }
        // A copy of the directory with other machines would change secrets on only a part of the site.
        if !before.hosts().eq(site.hosts()) && !unchanged.is_empty() {
            let commands = unchanged.iter().map(|host| on_machine(host, "note-revision"));
            self.add("Let the other machines refuse older copies of this directory", commands);
        }
        if leaving.is_empty() && (installs_all || self.update.changes(BALANCER_FOLDER)) {
            self.install_balancers();
        }
        let has_other_groups =
            scope.inherited.is_some() || old.is_some() || self.update.changes("groups.toml");
        if has_other_groups && !duties.contains(&Duty::CreateGroups) {
            let command = apply(&format!("--primaries {OWN_SERVERS}"));
            self.add("Give the servers their roles and keys", [command]);
        }
        self.finish_creation(task, duties);
        for old in leaving {
            self.erase(old);
        }
        self.absent.clear();
        let server_options = |site: &Site| (site.memory, site.program, site.fsync);
        let has_new_options = server_options(before) != server_options(site)
            || duties.contains(&Duty::RestartServers);
        self.restart(task, has_new_options);
        if !self.list.is_empty() {
            self.check_result();
        }
        self.list
    }

    /// One stage of a change of secrets.
    pub(super) fn of_rotation(mut self, changing: &Rotation, upgrades_keyway: bool) -> Vec<Step> {
        let site = self.site;
        let title = match changing.stage {
            Stage::Announced => "Also accept the new secrets on",
            Stage::Switched => "Use the new secrets on",
            Stage::Ending => "Refuse the old secrets on",
        };
        let changes_trust = changing.authority.is_some() && changing.stage != Stage::Switched;
        for host in site.hosts() {
            let mut commands = Vec::new();
            if upgrades_keyway {
                commands.push(on_machine(host, "package"));
            }
            commands.push(on_machine(host, "install"));
            if changing.server_password.is_some() {
                commands.push(on_machine(host, "passwords"));
            }
            // etcd only reads the authorities when it starts, so it needs a restart.
            if changes_trust && site.has_member(host) {
                commands.push(on_machine(host, "restart etcd"));
            }
            self.add_for(host, title, commands);
        }
        if changes_trust {
            self.install_balancers();
        }
        self.check_result();
        if changing.stage == Stage::Announced && changing.concerns_others() {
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

    fn install_keyway(&mut self, host: &Host) {
        let step = self.add(format!("Install Keyway on {host}"), [on_machine(host, "package")]);
        step.duty = Some(Duty::InstallKeyway(host.clone()));
    }

    fn erase(&mut self, old: &Host) {
        let title = format!("Stop the servers of {old}, and delete its secrets");
        let step = self.add(title, [on_machine(old, "erase")]);
        step.notes
            .push(format!("If ssh has not reached {old}, keep it switched off, or erase it."));
        step.duty = Some(Duty::Retire(old.clone()));
    }

    /// Stops everything on a machine except its servers, which keep their keys until the keys have moved.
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

    /// Adds the steps that restart, upgrade or reboot machines, one after the other. With `has_new_options`,
    /// the servers have to read their settings again.
    fn restart(&mut self, task: &'s SiteTask, has_new_options: bool) {
        let mut tasks = Vec::new();
        if task.upgrade {
            tasks.push("upgrade");
        }
        if task.restart {
            tasks.push("restart servers etcd keyway");
        } else if task.upgrade {
            tasks.push("restart servers etcd");
        } else if has_new_options {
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
            self.add_for(host, title, commands).duty =
                has_new_options.then_some(Duty::RestartServers);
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

    fn check_result(&mut self) {
        let check = self.check_of_all();
        self.add("Check the result", ["keyway admin status".to_owned()]).check = Some(check);
    }

    fn check_of_all(&self) -> String {
        format!("{HEALTH} --with {}", joined(self.site.hosts()))
    }

    /// The check that all machines but `next` are healthy. `next` may be broken, because its step can be the
    /// repair.
    fn check(&self, next: Option<&Host>) -> String {
        let mut excepted: Vec<&Host> = self.absent.iter().copied().chain(next).collect();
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
    fn add_for(
        &mut self,
        host: &'s Host,
        title: &str,
        commands: impl IntoIterator<Item = String>,
    ) -> &mut Step {
        let check = self.check(Some(host));
        self.last = Some(host);
        let step = self.add(format!("{title} {host}"), commands);
        step.check = Some(check);
        step
    }

    fn pause(&mut self, title: &str, notes: Vec<String>) -> &mut Step {
        let step = self.add(title, []);
        step.notes = notes;
        step.is_pause = true;
        step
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
