//! The replicas that are connected to this proxy, for INFO.
//!
//! Bounds: one entry per client that has sent SYNC or PSYNC.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A client that receives the replication stream.
#[derive(Clone, Copy, Debug)]
struct Replica {
    client: u64,
    ip: IpAddr,
    /// The port on which the replica accepts clients; 0 if it has not sent its port.
    port: u16,
    /// Whether the replica has received the snapshot.
    is_online: bool,
}

/// The replicas that read the replication stream through this proxy.
#[derive(Debug, Default)]
pub(crate) struct Replicas(Mutex<Vec<Replica>>);

impl Replicas {
    fn list(&self) -> MutexGuard<'_, Vec<Replica>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a client by its id.
    pub(crate) fn add(&self, client: u64, ip: IpAddr) {
        self.list().push(Replica { client, ip, port: 0, is_online: false });
    }

    /// Notes that the client has received the snapshot.
    pub(crate) fn set_online(&self, client: u64, port: u16) {
        for replica in self.list().iter_mut().filter(|replica| replica.client == client) {
            replica.is_online = true;
            replica.port = port;
        }
    }

    pub(crate) fn remove(&self, client: u64) {
        self.list().retain(|replica| replica.client != client);
    }

    /// The number of replicas and a line for each, as in INFO of Redis.
    pub(crate) fn describe(&self) -> String {
        let list = self.list();
        let mut text = list.len().to_string();
        for (index, Replica { ip, port, is_online, .. }) in list.iter().enumerate() {
            let state = if *is_online { "online" } else { "send_bulk" };
            let _ =
                write!(text, "\r\nslave{index}:ip={ip},port={port},state={state},offset=0,lag=0");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_described_as_in_redis() {
        let replicas = Replicas::default();
        assert_eq!(replicas.describe(), "0");
        replicas.add(7, IpAddr::from([10, 0, 0, 1]));
        replicas.set_online(7, 6379);
        let expected = "1\r\nslave0:ip=10.0.0.1,port=6379,state=online,offset=0,lag=0";
        assert_eq!(replicas.describe(), expected);
        replicas.remove(7);
        assert_eq!(replicas.describe(), "0");
    }
}
