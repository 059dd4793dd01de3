//! The command `INFO`. Every request gets all sections.

use std::rc::Rc;

use super::replicas::Link;
use super::{Kind, Server};
use crate::dashboards::Defect;

impl Server {
    pub(super) fn info(&self) -> String {
        let version = if self.kind == Kind::Codis { "3.2.11" } else { "7.0.15" };
        let primary = self.state.borrow().replication.primary.clone();
        let (role, offset) = match primary {
            Some((host, port)) => self.replica_info(&host, port),
            None => ("role:master\r\n".to_owned(), self.offset()),
        };
        let source = self.state.borrow().replication.source;
        let counted = source.filter(|_| self.has_defect(Defect::UnconfirmedKeys));
        format!(
            "# Server\r\nredis_version:{version}\r\n{}# Replication\r\n{role}{}{}# Keyspace\r\n{}",
            self.machine_info(),
            self.followers_info(),
            self.lineage_info(offset),
            self.network().servers[counted.unwrap_or(self.index)].look(|store| store.info())
        )
    }

    /// The fields of a replica, and the offset that it reports.
    fn replica_info(&self, host: &str, port: u16) -> (String, u64) {
        let (network, state) = (self.network(), self.state.borrow());
        let replication = &state.replication;
        let defects = [Defect::UnawaitedReplica, Defect::UnconfirmedKeys, Defect::FeignedHistory];
        let feigned =
            replication.source.filter(|_| defects.iter().any(|one| self.has_defect(*one)));
        let offset = network.servers[feigned.unwrap_or(self.index)].offset();
        let seconds = |ms: u64| ((self.world.elapsed_ms() - ms) / 1000).to_string();
        let down = |seconds: &str| {
            format!(
                "down\r\nmaster_last_io_seconds_ago:-1\r\nmaster_link_down_since_seconds:{seconds}"
            )
        };
        let status = match replication.link {
            Link::Up if self.has_defect(Defect::UnreportedContact) => "up".to_owned(),
            Link::Up => {
                format!("up\r\nmaster_last_io_seconds_ago:{}", seconds(replication.received_ms))
            }
            _ => down(&replication.lost_ms.map_or_else(|| "-1".to_owned(), seconds)),
        };
        let text = format!(
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:{status}\r\n\
             slave_read_only:1\r\nmaster_sync_in_progress:{}\r\nslave_repl_offset:{}\r\nslave_priority:{}\r\n",
            u8::from(replication.link == Link::Receiving),
            if state.lineage.is_resumable { offset } else { 1 },
            if self.is_preferred.get() { 10 } else { 100 },
        );
        (text, offset)
    }

    fn followers_info(&self) -> String {
        let line = |(at, server): (usize, Rc<Self>)| {
            let (state, offset) = match server.link() {
                Link::Up => ("online", server.offset()),
                _ => ("wait_bgsave", 0),
            };
            let (host, port) = (server.addr.host(), server.addr.port());
            format!("slave{at}:ip={host},port={port},state={state},offset={offset},lag=0\r\n")
        };
        let lines: Vec<_> = self.followers().enumerate().map(line).collect();
        format!("connected_slaves:{}\r\n{}", lines.len(), lines.concat())
    }

    fn lineage_info(&self, offset: u64) -> String {
        let (network, source) = (self.network(), self.state.borrow().replication.source);
        let feigned = source.filter(|_| self.has_defect(Defect::FeignedHistory));
        let lineage = &network.servers[feigned.unwrap_or(self.index)].state.borrow().lineage;
        let (previous, second) = match lineage.previous {
            Some((id, last)) => (id, (last + 1).to_string()),
            None => (0, "-1".to_owned()),
        };
        format!(
            "master_replid:{:040x}\r\nmaster_replid2:{previous:040x}\r\nmaster_repl_offset:{offset}\r\n\
             second_repl_offset:{second}\r\nrepl_backlog_active:{}\r\nrepl_backlog_first_byte_offset:{}\r\n",
            lineage.id,
            u8::from(lineage.backlog.is_some()),
            lineage.backlog.map_or(0, |before| before + 1),
        )
    }
}
