//! Kills, suspends, stops and restarts the processes of a site, and its machines.

use std::fs;
use std::time::Duration;

use integration::DEADLINE;
use integration::network::{BALANCER, MACHINES};
use integration::random::Random;
use integration::wait::let_pass;
use rustix::process::Signal;

use crate::site::{Coordinator, Site, Victim};

/// Calls a method that the fixtures of all processes have. The dashboard of `serve` gets a signal instead.
macro_rules! on_process {
    ($site:expr, $victim:expr, $method:ident, $signal:expr) => {
        match ($victim, &mut $site.coordinator) {
            (Victim::Server(at), _) => $site.servers[at].$method(),
            (Victim::Proxy(at), _) => $site.proxies[at].$method(),
            (Victim::Dashboard(at), _) => match $site.dashboards.get_mut(at) {
                Some(dashboard) => dashboard.$method(),
                None => $site.proxies[at].signal_dashboard($signal),
            },
            (Victim::Member(at), Coordinator::Etcd(all)) => all[at].$method(),
            (Victim::Member(at), Coordinator::ZooKeeper(all)) => all.members()[at].$method(),
            (Victim::Member(_), Coordinator::None) => panic!("the site has no coordinator"),
        }
    };
}

/// The machines beside this one.
pub(crate) fn other_machines(machine: usize) -> [usize; 2] {
    [1, 2].map(|step| (machine + step) % MACHINES)
}

impl Site {
    pub(crate) fn freeze(&mut self, victim: Victim) {
        on_process!(self, victim, freeze, Signal::STOP);
        self.down.insert(victim);
    }

    pub(crate) fn thaw(&mut self, victim: Victim) {
        on_process!(self, victim, thaw, Signal::CONT);
    }

    pub(crate) fn kill(&mut self, victim: Victim) {
        if let (Victim::Proxy(at), Some(_)) = (victim, &self.network) {
            self.kill(Victim::Dashboard(at));
        }
        on_process!(self, victim, kill, Signal::KILL);
        self.down.insert(victim);
    }

    /// Deletes the files of a process that does not run.
    pub(crate) fn wipe(&self, victim: Victim) {
        let dir = match victim {
            Victim::Server(at) => self.servers[at].dir().to_owned(),
            _ => self.dir_of(victim),
        };
        fs::remove_dir_all(&dir).and_then(|()| fs::create_dir(&dir)).unwrap();
    }

    pub(crate) fn restart(&mut self, victim: Victim) {
        self.old_logs.extend(self.log_of(victim));
        if let (Victim::Server(at), Some(_)) = (victim, &self.network) {
            self.park_at_start(at);
        }
        match (victim, &mut self.coordinator) {
            (Victim::Server(at), _) => self.servers[at].restart(),
            (Victim::Proxy(at), _) => self.proxies[at] = self.proxy(at).start(),
            (Victim::Dashboard(at), _) if self.network.is_none() => {
                self.dashboards[at] = self.dashboard(at);
            }
            (Victim::Member(at), Coordinator::Etcd(all)) => all[at].restart(),
            (Victim::Member(at), Coordinator::ZooKeeper(all)) => all.restart(at),
            // `serve` restarts its dashboard itself.
            (Victim::Dashboard(_) | Victim::Member(_), _) => {}
        }
    }

    /// As the unit of `keyway setup` does. The last role in the file counts.
    fn park_at_start(&self, server: usize) {
        let path = self.dir_of(Victim::Server(server)).join("redis.conf");
        if self.servers[server].dir().join("appendonlydir").exists() {
            let settings = fs::read_to_string(&path).unwrap();
            fs::write(path, settings + "\nreplicaof 127.0.0.1 0\n").unwrap();
        }
    }

    /// A hot restart.
    pub(crate) fn replace_proxy(&mut self, at: usize) {
        let new = self.proxy(at).argument("--replace").start();
        let mut old = std::mem::replace(&mut self.proxies[at], new);
        let status = old.wait_exit(DEADLINE);
        self.old_logs.push(format!("log of the replaced proxy {at}:\n{}", old.log().text()));
        assert!(status.success(), "Y-3: the old process has ended with {status}");
    }

    /// The servers of a machine.
    pub(crate) fn servers_on(&self, machine: usize) -> Vec<usize> {
        (0..self.servers.len()).filter(|server| self.machine_of(*server) == machine).collect()
    }

    /// The processes of a machine. The proxy stands for `serve`.
    pub(crate) fn processes_on(&self, machine: usize) -> Vec<Victim> {
        let servers = self.servers_on(machine).into_iter().map(Victim::Server);
        [Victim::Proxy(machine), Victim::Member(machine)].into_iter().chain(servers).collect()
    }

    /// Drops the connections that one machine opens to another one.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.network.as_ref().unwrap().cut(from, to);
        self.note(&format!("machine {from} cannot connect to machine {to}"));
    }

    /// Kills all processes of some machines. The load balancer sees no end of its connections to them.
    pub(crate) fn switch_off(&mut self, machines: &[usize]) -> Vec<Victim> {
        machines.iter().for_each(|machine| self.network.as_ref().unwrap().cut(BALANCER, *machine));
        let mut processes =
            Vec::from_iter(machines.iter().flat_map(|machine| self.processes_on(*machine)));
        // The servers are the last, so that no dashboard on these machines reacts.
        processes.sort_by_key(|process| matches!(process, Victim::Server(_)));
        processes.iter().for_each(|process| self.kill(*process));
        processes
    }

    /// Repairs the network, and starts the processes of some machines.
    pub(crate) fn boot(&mut self, machines: &[usize]) {
        self.network.as_ref().unwrap().repair();
        if let Coordinator::Etcd(members) = &mut self.coordinator {
            // A member is only ready when it has a majority.
            std::thread::scope(|scope| {
                for (_, member) in
                    members.iter_mut().enumerate().filter(|(at, _)| machines.contains(at))
                {
                    scope.spawn(|| member.restart());
                }
            });
        }
        for machine in machines {
            self.servers_on(*machine).into_iter().for_each(|at| self.restart(Victim::Server(at)));
        }
        machines.iter().for_each(|machine| self.restart(Victim::Proxy(*machine)));
    }

    /// Lets a firewall refuse the connections to a server.
    pub(crate) fn reject(&self, server: usize, resets: bool) {
        let port = self.servers[server].addr().port();
        self.network.as_ref().unwrap().reject(self.machine_of(server), port, resets);
        self.note(&format!("server {server} is rejected; open connections are reset: {resets}"));
    }

    /// Stops all servers in any order, up to three seconds apart within a group. Returns them in another order.
    pub(crate) fn stop_servers(&mut self, random: &mut Random) -> Vec<Victim> {
        let mut shuffled = || {
            let mut all = Vec::from_iter(0..self.servers.len());
            all.sort_by_cached_key(|_| random.below(1000));
            all
        };
        let (stopped, started) = (shuffled(), shuffled());
        for at in &stopped {
            self.servers[*at].request_stop();
            self.down.insert(Victim::Server(*at));
            self.note(&format!("server {at} stops"));
            let_pass(Duration::from_millis(random.below(2) * random.below(1000)));
        }
        stopped.iter().for_each(|at| self.servers[*at].wait_exit());
        started.into_iter().map(Victim::Server).collect()
    }

    pub(crate) fn log_of(&self, process: Victim) -> Option<String> {
        let text = match process {
            Victim::Server(at) => {
                fs::read_to_string(self.servers[at].dir().join("redis.log")).ok()?
            }
            Victim::Proxy(at) => self.proxies[at].log().text(),
            Victim::Dashboard(at) => self.dashboards.get(at)?.log().text(),
            Victim::Member(_) => return None,
        };
        Some(format!("log of {process:?}:\n{text}"))
    }
}

impl Drop for Site {
    /// The running proxies and dashboards print their logs themselves.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.old_logs.iter().for_each(|log| eprintln!("earlier {log}"));
            let servers = (0..self.servers.len()).filter_map(|at| self.log_of(Victim::Server(at)));
            servers.for_each(|log| eprintln!("{log}"));
        }
    }
}
