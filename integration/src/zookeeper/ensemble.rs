//! Three ZooKeeper servers with a leader. Two of them are sufficient.
//!
//! [`Ensemble::restart`] restarts a killed member. Meanwhile, the others elect a new leader, which
//! takes about a second.
//!
//! Bounds: three Java processes. Waiting for elections has a timeout.

use super::{ZooKeeper, ZooKeeperClient, folder, launch, write, write_config};
use crate::ports::free_port;
use crate::wait::{DEADLINE, wait_until};

/// The number of servers.
const MEMBERS: usize = 3;

/// See the module.
#[derive(Debug)]
pub struct Ensemble {
    members: Vec<ZooKeeper>,
}

impl Ensemble {
    /// Starts the servers and waits until all of them are ready.
    ///
    /// # Panics
    /// When they do not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with("")
    }

    /// The same with additional lines in the configuration of each server.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn start_with(config: &str) -> Self {
        let mut members = launch_members(config);
        members.iter_mut().for_each(ZooKeeper::wait_ready);
        Self { members }
    }

    /// Returns the addresses of all servers, separated by commas.
    #[must_use]
    pub fn addrs(&self) -> String {
        let addrs: Vec<String> =
            self.members.iter().map(|member| member.addr().to_string()).collect();
        addrs.join(",")
    }

    /// Opens a session with any of the servers.
    ///
    /// # Panics
    /// When none answers.
    #[must_use]
    pub fn client(&self) -> ZooKeeperClient {
        ZooKeeperClient::connect(&self.addrs())
    }

    /// Returns the servers.
    pub fn members(&mut self) -> &mut [ZooKeeper] {
        &mut self.members
    }

    /// Returns the index of the leader.
    ///
    /// # Panics
    /// When none does for a long time.
    #[must_use]
    pub fn leader(&self) -> usize {
        wait_until("the ensemble has a leader", DEADLINE, || {
            let modes: Vec<Option<String>> = self.members.iter().map(ZooKeeper::mode).collect();
            let leader = modes.iter().position(|mode| mode.as_deref() == Some("leader"));
            leader.ok_or(modes)
        })
    }

    /// Kills the leader with SIGKILL and returns its index. The others elect a new one.
    ///
    /// # Panics
    /// When there is no leader.
    pub fn kill_leader(&mut self) -> usize {
        let leader = self.leader();
        self.member(leader).kill();
        leader
    }

    /// Restarts a killed server and waits until it is ready.
    ///
    /// # Panics
    /// When it does not start or does not exist.
    pub fn restart(&mut self, member: usize) {
        self.member(member).restart();
    }

    fn member(&mut self, number: usize) -> &mut ZooKeeper {
        self.members.get_mut(number).unwrap_or_else(|| panic!("no server {number}"))
    }
}

fn launch_members(config: &str) -> Vec<ZooKeeper> {
    let ports: [[u16; 3]; MEMBERS] = std::array::from_fn(|_| std::array::from_fn(|_| free_port()));
    // In ticks of 200 ms: 20 s to join, and a new election after 2 s without contact to the leader.
    let mut members = format!("initLimit=100\nsyncLimit=10\n{config}");
    for (id, [_, peer, election]) in (1..).zip(ports) {
        members += &format!("server.{id}=127.0.0.1:{peer}:{election}\n");
    }
    let start = |(id, [port, ..]): (usize, [u16; 3])| {
        let dir = folder();
        write(dir.path(), "myid", &id.to_string());
        write_config(dir.path(), port, &members);
        ZooKeeper { port, process: launch(dir.path()), dir }
    };
    (1..).zip(ports).map(start).collect()
}
