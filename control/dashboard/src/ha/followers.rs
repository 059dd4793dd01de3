//! Which servers have to become replicas: those of a group with a new primary, and those that return.
//!
//! Every process finds these servers from the reported groups, so it does not matter which process has
//! promoted the replica. A server that an operator has set offline stays offline while it runs.
//!
//! This module does no I/O: the caller reads the groups and the servers.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::codis3::PromotingState;

use super::api::Reported;
use crate::clients::servers::ServerInfo;

/// Tracks the servers that have to become replicas.
#[derive(Default)]
pub(super) struct Followers {
    /// The last servers of each group, the primary first.
    groups: BTreeMap<u16, Vec<String>>,
    /// Servers that may not follow their primary.
    doubtful: BTreeSet<String>,
}

impl Followers {
    /// Returns the servers to add as replicas now, with their groups. `info` has the servers that answer.
    pub(super) fn find(
        &mut self,
        reported: &Reported,
        info: &BTreeMap<String, ServerInfo>,
    ) -> Vec<(u16, String)> {
        let all = reported.servers();
        self.doubtful.retain(|addr| all.contains(addr));
        self.doubtful.extend(all.into_iter().filter(|addr| !info.contains_key(addr)));
        let field = |addr: &String, name: &str| info.get(addr)?.get(name);
        let mut found = Vec::new();
        for group in &reported.groups {
            let servers: Vec<String> =
                group.servers.iter().map(|server| server.addr.clone()).collect();
            let Some((primary, replicas)) = servers.split_first() else { continue };
            let before = self.groups.insert(group.id, servers.clone()).unwrap_or_default();
            if before.first() != Some(primary) {
                self.doubtful.extend(before);
            }
            self.doubtful.remove(primary);
            let is_ready = field(primary, "role").is_some_and(|role| role == "master")
                && group.promoting.state == PromotingState::Nothing;
            if !is_ready || reported.has_sentinels {
                continue;
            }
            for addr in replicas.iter().filter(|addr| field(addr, "master_addr") == Some(primary)) {
                self.doubtful.remove(addr);
            }
            let offline = reported.offline.iter().filter(|(id, _)| *id == group.id);
            let others = replicas.iter().chain(offline.map(|(_, addr)| addr));
            let due =
                others.filter(|addr| self.doubtful.contains(*addr) && info.contains_key(*addr));
            found.extend(due.map(|addr| (group.id, addr.clone())));
        }
        found
    }

    /// Notes that the dashboard has added a server as a replica.
    pub(super) fn note_added(&mut self, addr: &str) {
        self.doubtful.remove(addr);
    }
}

#[cfg(test)]
mod tests {
    use coordinator::codis3::{Group, GroupServer};

    use super::*;

    /// Each letter is a server. All that answer are primaries.
    fn find(followers: &mut Followers, servers: &str, offline: &str, answering: &str) -> String {
        let server = |name: char| GroupServer { addr: name.into(), ..GroupServer::default() };
        let servers = servers.chars().map(server).collect();
        let reported = Reported {
            groups: vec![Group { id: 1, servers, ..Group::default() }],
            offline: offline.chars().map(|name| (1, name.into())).collect(),
            ..Reported::default()
        };
        let primary = ServerInfo::from([("role".to_owned(), "master".to_owned())]);
        let info = answering.chars().map(|name| (name.into(), primary.clone())).collect();
        followers.find(&reported, &info).into_iter().map(|(_, addr)| addr).collect()
    }

    #[test]
    fn the_servers_that_were_in_use_follow_a_new_primary() {
        let mut followers = Followers::default();
        assert_eq!(find(&mut followers, "abc", "d", "abcd"), "");
        assert_eq!(find(&mut followers, "bc", "ad", "abcd"), "ca");
    }

    #[test]
    fn a_returned_server_keeps_its_data_while_the_primary_does_not_answer() {
        let mut followers = Followers::default();
        assert_eq!(find(&mut followers, "b", "a", "b"), "");
        assert_eq!(find(&mut followers, "b", "a", "a"), "");
        assert_eq!(find(&mut followers, "b", "a", "ab"), "a");
    }
}
