//! Which replica `keyway ha` promotes.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::codis3::Group;
use tokio::time::Instant;

use crate::losses::{Losses, describe};
use crate::product::{Candidate, Lost, choose_replica};
use crate::servers::ServerInfo;

/// See the module.
#[derive(Default)]
pub(super) struct Choice(Losses);

impl Choice {
    /// Notes the state of the servers that answer.
    pub(super) fn observe(&self, groups: &[Group], info: &BTreeMap<String, ServerInfo>) {
        let servers = groups.iter().flat_map(|group| &group.servers);
        self.0.retain(&servers.map(|server| server.addr.clone()).collect::<Vec<_>>());
        for (addr, info) in info {
            self.0.observe(addr, Instant::now(), info);
        }
    }

    /// The best replica and the text for its loss, or the reason why none may take over.
    pub(super) fn replica(
        &self,
        group: &Group,
        info: &BTreeMap<String, ServerInfo>,
        silent_for: Duration,
    ) -> Result<(Candidate, String), String> {
        let old = group.servers.first().map_or("", |server| &server.addr);
        let replica =
            choose_replica(group, info, Lost { silent_for, is_known: self.0.is_known(old) })?;
        let loss = describe(replica.offset, self.0.loss(old, replica.offset));
        Ok((replica, loss))
    }
}
