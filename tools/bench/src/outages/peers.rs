//! Redis Sentinel and a Valkey cluster, with the timer of Keyway's default.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};

use super::Bench;
use crate::client::Client;
use crate::durability::repeat;
use crate::processes::Process;
use crate::targets::free_addr;

/// Its slot in a cluster is 3300.
pub(super) const KEY: &str = "b";

const TIMER_MS: u32 = 5000;

pub(super) struct Peer {
    pub(super) primary: Process,
    /// The primary, and its replica.
    pub(super) addrs: [SocketAddr; 2],
    _others: Vec<Process>,
}

/// The arguments of every server.
pub(super) fn server_line(addr: SocketAddr) -> String {
    format!("--bind 127.0.0.1 --port {} --save  --repl-diskless-sync-delay 0", addr.port())
}

/// Repeats a request until its reply has this text.
pub(super) fn wait_reply(
    bench: &Bench<'_>,
    addr: SocketAddr,
    line: &str,
    text: &str,
) -> Result<()> {
    repeat(bench.processes, || {
        let reply = Client::connect(addr)?.call(&Vec::from_iter(line.split(' ')))?;
        ensure!(reply.contains(text), "{addr} does not answer `{line}` with `{text}`");
        Ok(())
    })
}

impl Peer {
    pub(super) fn sentinel(bench: &Bench<'_>) -> Result<Self> {
        let (program, addrs) = (&bench.programs.redis_server.path, [free_addr()?, free_addr()?]);
        let ([first, second], port) = (addrs, addrs[0].port());
        let primary = bench.spawn("primary", program, &server_line(first))?;
        wait_reply(bench, first, "PING", "PONG")?;
        let line = format!("{} --replicaof 127.0.0.1 {port}", server_line(second));
        let mut others = vec![bench.spawn("replica", program, &line)?];
        wait_reply(bench, second, "INFO replication", "link_status:up")?;
        let sentinels = [free_addr()?, free_addr()?, free_addr()?];
        for own in sentinels.map(|addr| addr.port()) {
            let text = format!(
                "bind 127.0.0.1\nport {own}\nsentinel monitor one 127.0.0.1 {port} 2\nsentinel down-after-milliseconds one {TIMER_MS}\n"
            );
            let file = bench.write(&format!("{own}.conf"), &text)?;
            others.push(bench.spawn(
                &format!("sentinel{own}"),
                program,
                &format!("{file} --sentinel"),
            )?);
        }
        for addr in sentinels {
            wait_reply(bench, addr, "INFO sentinel", "slaves=1,sentinels=3")?;
        }
        Ok(Self { primary, addrs, _others: others })
    }

    /// Three primaries, of which the first has a replica. It hands over when it gets SIGTERM.
    pub(super) fn cluster(bench: &Bench<'_>, program: &Path) -> Result<Self> {
        let start = |name| {
            let (addr, bus) = (free_addr()?, free_addr()?.port());
            let line = format!(
                "{} --cluster-enabled yes --cluster-port {bus} --cluster-node-timeout {TIMER_MS} --shutdown-on-sigterm failover",
                server_line(addr)
            );
            anyhow::Ok((bench.spawn(name, program, &line)?, addr, bus))
        };
        let ((primary, first, bus), replica) = (start("primary")?, start("replica")?);
        let (second, nodes) = (replica.1, [replica, start("second")?, start("third")?]);
        wait_reply(bench, first, "CLUSTER ADDSLOTSRANGE 0 9999", "OK")?;
        for ((_, addr, _), slots) in
            nodes.iter().zip([None, Some("10000 12999"), Some("13000 16383")])
        {
            if let Some(slots) = slots {
                wait_reply(bench, *addr, &format!("CLUSTER ADDSLOTSRANGE {slots}"), "OK")?;
            }
            wait_reply(
                bench,
                *addr,
                &format!("CLUSTER MEET 127.0.0.1 {} {bus}", first.port()),
                "OK",
            )?;
        }
        let id = Client::connect(first)?.call(&["CLUSTER", "MYID"])?;
        // A primary only hands over to a replica that it knew when that connected.
        let own = Client::connect(second)?.call(&["CLUSTER", "MYID"])?;
        wait_reply(bench, first, "CLUSTER NODES", &own)?;
        wait_reply(bench, second, &format!("CLUSTER REPLICATE {id}"), "OK")?;
        wait_reply(bench, second, "INFO replication", "link_status:up")?;
        for (_, addr, _) in &nodes {
            wait_reply(bench, *addr, "CLUSTER INFO", "cluster_state:ok")?;
            wait_reply(bench, *addr, "CLUSTER NODES", &format!("slave {id}"))?;
        }
        Ok(Self { primary, addrs: [first, second], _others: nodes.map(|node| node.0).into() })
    }
}
