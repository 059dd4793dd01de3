//! Counts the replicas that have acknowledged the current replication offset of their primary.
//!
//! This works with every version, also in a Redis Cluster, and writes nothing. Replicas only report their
//! offsets once per second, unless a client is blocked in WAIT. So a WAIT that can never succeed runs meanwhile. It
//! also reports the end of the time limit, a lost server and a change of its role.
//!
//! Bounds: one INFO at a time per server, with pauses that grow up to [`PAUSE_MAX`].

use std::pin::pin;
use std::time::Duration;

use net::client::info_field;
use routing::BackendAddr;
use tokio::time::{Instant, sleep};

use super::{Counts, Failure, Goal, decoded, encoded};
use crate::message::client_error::RequestFailure;
use crate::servers::Servers;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The replication offsets that a server reports.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Offsets {
    is_primary: bool,
    own: u64,
    /// The offsets of the replicas that have received their snapshot.
    replicas: Vec<u64>,
}

impl Offsets {
    fn parse(info: &str) -> Option<Self> {
        let replicas = info.lines().filter_map(|line| {
            let (number, fields) = line.strip_prefix("slave")?.split_once(':')?;
            let field = |name| fields.split(',').find_map(|field| field.strip_prefix(name));
            let is_online = number.parse::<u32>().is_ok() && field("state=")? == "online";
            if !is_online {
                return None;
            }
            field("offset=")?.parse().ok()
        });
        Some(Self {
            is_primary: info_field(info, "role")? == "master",
            own: info_field(info, "master_repl_offset")?.parse().ok()?,
            replicas: replicas.collect(),
        })
    }

    fn replicas_at(&self, offset: u64) -> i64 {
        let replicas =
            self.replicas.iter().filter(|replica| self.is_primary && **replica >= offset);
        i64::try_from(replicas.count()).unwrap_or_default()
    }
}

pub(super) async fn read(servers: &Servers, server: &BackendAddr) -> Result<Offsets, Failure> {
    let info = decoded(servers.ask(server, &encoded(&[b"INFO", b"replication"])).await)?;
    let offsets = info.as_str().and_then(Offsets::parse);
    offsets.ok_or(Failure::Proxy(RequestFailure::BackendGarbled))
}

/// Waits until enough replicas have reached the offset that the primary has in `offsets`.
pub(super) async fn wait(
    servers: &Servers,
    server: &BackendAddr,
    mut offsets: Offsets,
    goal: Goal,
) -> Result<Counts, Failure> {
    let wanted = offsets.own;
    let started = Instant::now();
    // ORDER: WAIT is sent after the offset was read, because its request for acknowledgements has an offset
    // itself.
    let mut blocked = pin!(Goal { replicas: i32::MAX.into(), ..goal }.ask(servers, server, None));
    let mut has_ended = false;
    loop {
        let count = offsets.replicas_at(wanted);
        // If the server is a replica, no count is returned here: it refuses the running WAIT, and
        // the client gets this error.
        if has_ended || (offsets.is_primary && (count >= goal.replicas || goal.is_over())) {
            return Ok(vec![count]);
        }
        tokio::select! {
            biased;
            ended = &mut blocked => has_ended = ended.map(|_| true)?,
            () = sleep((started.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)) => {}
        }
        offsets = read(servers, server).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_online_replicas_of_a_primary_count() {
        let info = "role:master\r\nslave_repl_offset:99\r\n\
                    slave0:ip=::1,port=1,state=online,offset=70,lag=0\r\n\
                    slave1:ip=::1,port=2,state=wait_bgsave,offset=99,lag=0\r\n\
                    slave2:ip=::1,port=3,state=online,offset=69,lag=0,type=replica\r\n\
                    master_repl_offset:70\r\n";
        let offsets = Offsets::parse(info).unwrap();
        assert_eq!(offsets, Offsets { is_primary: true, own: 70, replicas: vec![70, 69] });
        assert_eq!([69, 70, 71].map(|offset| offsets.replicas_at(offset)), [2, 1, 0]);
        let chained = Offsets::parse(&info.replace("role:master", "role:slave")).unwrap();
        assert_eq!(chained.replicas_at(69), 0);
        assert_eq!(Offsets::parse("role:master\r\n"), None);
    }
}
