//! Faults of the three machines, and of the links between them.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use integration::network::MACHINES;
use integration::wait::let_pass;

use super::{REQUEST_TIME, Scene};
use crate::judge::Harm;
use crate::processes::other_machines;
use crate::site::{Coordinator, Site, Victim};

/// Enough for a leader to change the in-sync sets.
const DEAF_TIME: Duration = Duration::from_secs(25);

impl Scene<'_> {
    pub(super) fn cut_link(&mut self, is_both_ways: bool) {
        let mut ends = [self.machine, *self.random.pick(&other_machines(self.machine))];
        ends.rotate_left(*self.random.pick(&[0, 1]));
        self.cut(ends[0], ends[1]);
        if is_both_ways {
            self.cut(ends[1], ends[0]);
        }
        self.harms.extend(ends.map(|machine| (Victim::Proxy(machine), Harm::CutOff)));
        let size = self.site.group_size();
        for first in self.site.servers_on(ends[0]) {
            for second in self
                .site
                .servers_on(ends[1])
                .into_iter()
                .filter(|second| second / size == first / size)
            {
                self.harms.extend([first, second].map(|at| (Victim::Server(at), Harm::CutOff)));
            }
        }
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.site.cut(from, to);
        self.repairs.push(Box::new(|site| site.network.as_ref().unwrap().repair()));
    }

    /// The machine accepts no connections of the others. Its own ones work.
    pub(super) fn deafen(&mut self) {
        other_machines(self.machine).into_iter().for_each(|other| self.cut(other, self.machine));
        self.harms.extend(
            self.site.processes_on(self.machine).into_iter().map(|process| (process, Harm::CutOff)),
        );
        self.site.down.extend([Victim::Proxy(self.machine), Victim::Dashboard(self.machine)]);
    }

    pub(super) fn isolate(&mut self) {
        self.deafen();
        other_machines(self.machine).into_iter().for_each(|other| self.cut(self.machine, other));
    }

    /// The machine of the leader is deaf, is then switched off, and returns with empty servers.
    pub(super) fn replace_deaf_machine(&mut self) {
        self.machine = self.leader;
        self.deafen();
        let_pass(DEAF_TIME);
        self.switch_off(&[self.machine]);
        for server in self.site.servers_on(self.machine).into_iter().map(Victim::Server) {
            self.site.wipe(server);
            self.harms.push((server, Harm::LostData));
        }
    }

    /// Its servers get SIGTERM, then `serve`, and then etcd.
    pub(super) fn reboot(&mut self) {
        let machine = self.machine;
        let servers = self.site.servers_on(machine);
        servers.iter().for_each(|at| self.site.servers[*at].request_stop());
        let_pass(REQUEST_TIME);
        self.site.proxies[machine].terminate();
        servers.iter().for_each(|at| self.site.servers[*at].wait_exit());
        if let Coordinator::Etcd(members) = &mut self.site.coordinator {
            members[machine].terminate();
        }
        for process in
            self.site.processes_on(machine).into_iter().chain([Victim::Dashboard(machine)])
        {
            self.harms.push((process, Harm::Stopped));
            self.site.down.insert(process);
        }
        self.repairs.push(Box::new(move |site| site.boot(&[machine])));
    }

    /// A firewall refuses the connections to a primary that runs.
    pub(super) fn reject_primary(&mut self) {
        let resets = *self.random.pick(&[true, true, false]);
        self.site.reject(self.primaries[self.group], resets);
        self.harms.push((self.primary(), Harm::CutOff));
        self.repairs.push(Box::new(|site| site.network.as_ref().unwrap().repair()));
    }

    /// An operator stops all servers, while Keyway still runs.
    pub(super) fn stop_servers(&mut self) {
        let all = self.site.stop_servers(&mut self.random);
        self.harms.extend(all.iter().map(|server| (*server, Harm::Stopped)));
        self.repairs.push(Box::new(|site| all.into_iter().for_each(|server| site.restart(server))));
    }

    pub(super) fn cut_power(&mut self) {
        self.shorten_files(&self.site.servers_on(self.machine), |scene| {
            scene.switch_off(&[scene.machine]);
            scene.isolate();
        });
    }

    /// In each group, only one server keeps its whole file: in that of the round, a replica. With `appendfsync always`, all
    /// keep just what they have synchronized.
    pub(super) fn cut_all_power(&mut self) {
        let servers = Vec::from_iter(0..self.site.servers.len());
        if self.site.rows.has("persistence=aof-always") {
            return self
                .shorten_files(&servers, |scene| scene.switch_off(&Vec::from_iter(0..MACHINES)));
        }
        let mut whole = Vec::from_iter(
            servers.chunks(self.site.group_size()).map(|group| *self.random.pick(group)),
        );
        whole[self.group] = self.replica;
        let others = Vec::from_iter(servers.into_iter().filter(|server| !whole.contains(server)));
        self.shorten_files(&others, |scene| scene.switch_off(&Vec::from_iter(0..MACHINES)));
    }

    /// The append-only files of these servers lose what they get shortly before a power failure.
    fn shorten_files(&mut self, servers: &[usize], fail: impl FnOnce(&mut Self)) {
        let flushed = Vec::from_iter(servers.iter().map(|at| current_file(self.site, *at)));
        let_pass(REQUEST_TIME);
        fail(self);
        for (at, (old_path, old_size)) in servers.iter().zip(flushed) {
            self.harms.push((Victim::Server(*at), Harm::LostData));
            if self.site.rows.has("persistence=aof-always") {
                self.site.servers[*at].lose_power();
                continue;
            }
            self.site.shortened.insert(*at);
            let (path, size) = current_file(self.site, *at);
            let kept = size.midpoint(if path == old_path { old_size } else { 0 });
            fs::File::options().write(true).open(path).unwrap().set_len(kept).unwrap();
            self.site.note(&format!("the file of server {at} has lost {} bytes", size - kept));
        }
    }

    fn switch_off(&mut self, machines: &[usize]) {
        let killed = self.site.switch_off(machines);
        self.harms.extend(killed.into_iter().map(|process| (process, Harm::Killed)));
        let machines = machines.to_vec();
        self.repairs.push(Box::new(move |site| site.boot(&machines)));
    }
}

/// The file to which a server appends, and its size.
fn current_file(site: &Site, server: usize) -> (PathBuf, u64) {
    let dir = site.servers[server].dir().join("appendonlydir");
    let manifest = fs::read_to_string(dir.join("appendonly.aof.manifest")).unwrap();
    let path = dir.join(manifest.split(' ').rfind(|word| word.ends_with(".incr.aof")).unwrap());
    // A rewrite may just have replaced it.
    let size = fs::metadata(&path).map_or(0, |file| file.len());
    (path, size)
}
