//! Groups, their servers and their slots.

use std::net::SocketAddr;

use routing::SLOTS;

use super::actions::PublishedAction;
use super::forms::{ServerForm, SlotForm, group_json, range_json};
use super::{Failure, OldDashboard};
use crate::raw_client::RawClient;

impl OldDashboard {
    /// Reads all existing slots.
    ///
    /// # Panics
    /// When one is invalid.
    #[must_use]
    pub fn slots(&self) -> Vec<SlotForm> {
        let paths = (0..SLOTS).map(|slot| self.slot_path(slot));
        let parsed = |text: String| SlotForm::parse(&text).unwrap_or_else(|why| panic!("{why}"));
        self.client.data_of_many(paths).into_iter().flatten().map(parsed).collect()
    }

    /// Creates all slots without a group, with an action for each.
    ///
    /// # Errors
    /// An action fails.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn init_slots(&self) -> Result<(), Failure> {
        for slot in 0..SLOTS {
            let form = SlotForm::offline(slot);
            self.write_slot(&form);
            self.confirmed("slot_changed", &form.json())?;
        }
        Ok(())
    }

    /// Assigns a range of slots to a group, including both ends.
    ///
    /// # Errors
    /// The action fails, but the slots were written.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn set_range(
        &self,
        first: usize,
        last: usize,
        group: i32,
    ) -> Result<PublishedAction, Failure> {
        for slot in first..=last {
            self.write_slot(&SlotForm::online(slot, group));
        }
        let number = |slot| i32::try_from(slot).unwrap_or(-1);
        let range = range_json(number(first), number(last), "online", group);
        self.confirmed("multi_slot_changed", &range)
    }

    /// Takes a range of slots offline, including both ends.
    ///
    /// # Errors
    /// The action fails, but the slots were written.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn drop_range(&self, first: usize, last: usize) -> Result<PublishedAction, Failure> {
        for slot in first..=last {
            self.write_slot(&SlotForm::offline(slot));
        }
        let number = |slot| i32::try_from(slot).unwrap_or(-1);
        let range = range_json(number(first), number(last), "offline", -1);
        self.confirmed("multi_slot_changed", &range)
    }

    /// Creates an empty group, and publishes an action without waiting.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn create_group(&self, group: i32) -> PublishedAction {
        self.client.create_directory(&self.group_path(group));
        self.publish("group_changed", &group_json(group, &[]))
    }

    /// Deletes a group, and publishes an action without waiting.
    ///
    /// # Errors
    /// A slot uses it.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn remove_group(&self, group: i32) -> Result<PublishedAction, Failure> {
        let used = self.slots().into_iter().find(|slot| slot.group_id == group);
        if let Some(slot) = used {
            let text = format!("group {group} is using by slot {} already exists", slot.id);
            return Err(Failure::Refused(text));
        }
        let servers = self.servers(group);
        self.client.delete_directory(&self.group_path(group));
        Ok(self.publish("group_remove", &group_json(group, &servers)))
    }

    /// Reads the servers of a group.
    ///
    /// # Panics
    /// When one is invalid.
    #[must_use]
    pub fn servers(&self, group: i32) -> Vec<ServerForm> {
        let addrs = self.client.children(&self.group_path(group));
        let stored =
            addrs.iter().filter_map(|addr| self.client.get(&self.server_path(group, addr)));
        let parsed = |text: &str| ServerForm::parse(text).unwrap_or_else(|why| panic!("{why}"));
        stored.map(|node| parsed(&node.data)).collect()
    }

    /// Publishes an action for a group and waits for the answers.
    ///
    /// # Errors
    /// The action fails.
    pub fn publish_group(&self, group: i32) -> Result<PublishedAction, Failure> {
        self.confirmed("group_changed", &group_json(group, &self.servers(group)))
    }

    /// Adds a server to a group as `master` or `slave`. For a primary, publishes an action and
    /// waits for the answers. A replica is configured to replicate the primary.
    ///
    /// # Errors
    /// The group has another primary, or the action fails after the server was written.
    ///
    /// # Panics
    /// When ZooKeeper or the server refuses.
    pub fn add_server(&self, group: i32, addr: SocketAddr, kind: &str) -> Result<(), Failure> {
        let servers = self.servers(group);
        let addr_text = addr.to_string();
        let primary = servers.iter().find(|server| server.kind == "master");
        let kind = if servers.is_empty() { "master" } else { kind };
        if kind == "master" && primary.is_some_and(|primary| primary.addr != addr_text) {
            return Err(Failure::Refused("node already exists".to_owned()));
        }
        self.client.create_directory(&self.group_path(group));
        self.write_server(&ServerForm::new(kind, group, &addr_text));
        match (kind, primary) {
            ("master", _) => self.publish_group(group).map(drop),
            ("slave", Some(primary)) => {
                let followed: SocketAddr = primary.addr.parse().unwrap_or(addr);
                let (host, port) = (followed.ip().to_string(), followed.port().to_string());
                order(addr, &["SLAVEOF", &host, &port]);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Removes a replica from a group, and publishes an action without waiting.
    ///
    /// # Errors
    /// It is the primary.
    ///
    /// # Panics
    /// When ZooKeeper refuses.
    pub fn remove_server(&self, group: i32, addr: SocketAddr) -> Result<PublishedAction, Failure> {
        let addr = addr.to_string();
        let servers = self.servers(group);
        if servers.iter().any(|server| server.addr == addr && server.kind == "master") {
            let text = "cannot remove master, use promote first";
            return Err(Failure::Refused(text.to_owned()));
        }
        self.client.delete(&self.server_path(group, &addr));
        Ok(self.publish("group_changed", &group_json(group, &self.servers(group))))
    }

    /// Makes a replica the primary of its group.
    ///
    /// # Errors
    /// As [`Self::promote_with`].
    ///
    /// # Panics
    /// When ZooKeeper or the server refuses.
    pub fn promote(&self, group: i32, addr: SocketAddr) -> Result<(), Failure> {
        self.promote_with(group, addr, || ())
    }

    /// The same. Calls `between` while the group has no primary.
    ///
    /// # Errors
    /// The server is not in the group; or the action fails after everything was written.
    ///
    /// # Panics
    /// When ZooKeeper or the server refuses.
    pub fn promote_with(
        &self,
        group: i32,
        addr: SocketAddr,
        between: impl FnOnce(),
    ) -> Result<(), Failure> {
        let servers = self.servers(group);
        if servers.iter().all(|server| server.addr != addr.to_string()) {
            return Err(Failure::Refused(format!("no server {addr} in group {group}")));
        }
        order(addr, &["SLAVEOF", "NO", "ONE"]);
        for server in servers.iter().filter(|server| server.kind == "master") {
            self.write_server(&ServerForm { kind: "offline".to_owned(), ..server.clone() });
        }
        between();
        self.add_server(group, addr, "master")
    }
}

/// Sends a command to a server.
fn order(addr: SocketAddr, arguments: &[&str]) {
    let reply = RawClient::connect(addr).text(arguments);
    assert!(reply.starts_with("+OK"), "{arguments:?} to {addr}: {reply}");
}
