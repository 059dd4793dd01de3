//! Three machines on one host, each with `keyway serve` and etcd. Group N has its primary on machine N, and its replica on the next.
//!
//! The settings for failovers are those of `keyway setup`.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Bench;
use super::peers::{server_line, wait_reply};
use crate::client::Client;
use crate::durability::repeat;
use crate::processes::Process;
use crate::programs::Programs;
use crate::targets::{TargetKind, free_addr};

const MACHINES: usize = 3;

pub(super) struct Group {
    pub(super) primary: Process,
    pub(super) replica: Process,
    /// That of the primary.
    pub(super) addr: SocketAddr,
}

struct Machine {
    serve: Process,
    clients: SocketAddr,
    dashboard: SocketAddr,
}

pub(super) struct Site {
    machines: Vec<Machine>,
    members: Vec<Process>,
    pub(super) groups: Vec<Group>,
    /// One of each group.
    pub(super) keys: Vec<String>,
    leader: usize,
}

fn start_group(bench: &Bench<'_>, number: usize) -> Result<(Group, SocketAddr)> {
    let (program, addr, other) = (&bench.programs.redis_server.path, free_addr()?, free_addr()?);
    let primary = bench.spawn(
        &format!("primary{number}"),
        program,
        &(server_line(addr) + " --appendonly yes"),
    )?;
    let line =
        format!("{} --appendonly yes --replicaof 127.0.0.1 {}", server_line(other), addr.port());
    Ok((
        Group { primary, replica: bench.spawn(&format!("replica{number}"), program, &line)?, addr },
        other,
    ))
}

/// Returns the members, and their addresses.
fn start_etcd(bench: &Bench<'_>) -> Result<(Vec<Process>, String)> {
    let program = Programs::find_etcd()?.path;
    let addrs =
        (0..MACHINES).map(|_| Ok((free_addr()?, free_addr()?))).collect::<Result<Vec<_>>>()?;
    let peers =
        Vec::from_iter(addrs.iter().map(|(_, peer)| format!("etcd{}=http://{peer}", peer.port())))
            .join(",");
    let start = |(clients, peer): &(SocketAddr, SocketAddr)| {
        let name = format!("etcd{}", peer.port());
        let line = format!(
            "--name {name} --initial-cluster {peers} --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --listen-client-urls http://{clients} --advertise-client-urls http://{clients}"
        );
        bench.spawn(&name, &program, &line)
    };
    let members = addrs.iter().map(start).collect::<Result<_>>()?;
    Ok((members, Vec::from_iter(addrs.iter().map(|(clients, _)| clients.to_string())).join(",")))
}

impl Site {
    pub(super) fn start(bench: &Bench<'_>, groups: usize) -> Result<Self> {
        let (members, etcd) = start_etcd(bench)?;
        let (groups, replicas): (Vec<_>, Vec<_>) =
            (0..groups).map(|number| start_group(bench, number)).collect::<Result<_>>()?;
        replicas
            .iter()
            .try_for_each(|addr| wait_reply(bench, *addr, "INFO replication", "link_status:up"))?;
        let servers = Vec::from_iter(groups.iter().map(|group| group.addr.to_string()));
        let mut site = Self { machines: Vec::new(), members, groups, keys: Vec::new(), leader: 0 };
        for number in 0..MACHINES {
            let [clients, admin, dashboard] = [free_addr()?, free_addr()?, free_addr()?];
            let text = format!(
                "proxy_addr = '{clients}'\nadmin_addr = '{admin}'\ndashboard_listen = '{dashboard}'\nhost = '127.0.0.1'\n\
                 state_dir = 'state'\nfailover = 'on'\nfailover_hold = '12s'\nserver_failures = 'disconnect'\n\
                 servers = {servers:?}\n"
            );
            let line = format!(
                "serve --config {} --etcd {etcd}",
                bench.write(&format!("{number}.toml"), &text)?
            );
            let serve = bench.spawn(
                &format!("serve{number}"),
                &bench.programs.proxy(TargetKind::Keyway)?.path,
                &line,
            )?;
            wait_reply(bench, clients, "SET ready 1", "OK")
                .or_else(|error| serve.check_running().and(Err(error)))?;
            site.machines.push(Machine { serve, clients, dashboard });
        }
        // Only `strict` fails if a replica is not in sync.
        repeat(bench.processes, || site.admin(bench, "durability strict"))?;
        site.admin(bench, "durability on")?;
        let status: Value = serde_json::from_str(&site.admin(bench, "--json status")?)?;
        let leads =
            |machine: &Machine| status.get("leader") == Some(&machine.dashboard.to_string().into());
        site.leader = site.machines.iter().position(leads).context("no dashboard leads")?;
        Client::connect(site.entrance()?)?
            .fill((0..2000).map(|number| format!("key:{number}")), "1")?;
        let keys =
            site.groups.iter().map(|group| Client::connect(group.addr)?.call(&["RANDOMKEY"]));
        site.keys = keys.collect::<Result<_>>()?;
        // A new dashboard does not know yet whether it has extended leases, and the others have not all listed it.
        bench.processes.pause(Duration::from_secs(4))?;
        Ok(site)
    }

    fn admin(&self, bench: &Bench<'_>, line: &str) -> Result<String> {
        let mut command = Command::new(&bench.programs.proxy(TargetKind::Keyway)?.path);
        let dashboard = self.machines.first().context("no machine")?.dashboard;
        command.args(format!("admin --dashboard {dashboard} {line}").split(' '));
        bench.processes.run(
            "keyway admin",
            &mut command,
            &bench.dir.path().join("admin"),
            Duration::from_secs(60),
        )
    }

    /// A proxy on another machine than the leader.
    pub(super) fn entrance(&self) -> Result<SocketAddr> {
        Ok(self.machines.get((self.leader + 1) % MACHINES).context("no machine")?.clients)
    }

    /// The processes in the order of a shutdown: the servers, `serve`, and etcd.
    pub(super) fn on_machine_of_leader(&self) -> [Vec<&Process>; 3] {
        let servers = self
            .groups
            .iter()
            .enumerate()
            .flat_map(|(at, group)| [(at, &group.primary), (at + 1, &group.replica)]);
        [
            servers
                .filter(|(at, _)| at % MACHINES == self.leader)
                .map(|(_, server)| server)
                .collect(),
            Vec::from_iter(self.machines.get(self.leader).map(|machine| &machine.serve)),
            Vec::from_iter(self.members.get(self.leader)),
        ]
    }

    /// The dashboard continues and stops when its parent is killed.
    pub(super) fn suspend_machine_of_leader(&self, bench: &Bench<'_>) -> Result<()> {
        let serve = self.machines.get(self.leader).context("no machine")?.serve.pid();
        let child = std::fs::read_to_string(format!("/proc/{serve}/task/{serve}/children"))?;
        ensure!(!child.trim().is_empty(), "the dashboard has ended");
        let pids = Vec::from_iter(
            self.on_machine_of_leader().into_iter().flatten().map(|it| it.pid().to_string()),
        );
        let mut kill = Command::new("sh");
        kill.args(["-c", &format!("kill -s STOP {child} {}", pids.join(" "))]);
        bench
            .processes
            .run("kill", &mut kill, &bench.dir.path().join("kill"), Duration::from_secs(10))
            .map(drop)
    }
}
