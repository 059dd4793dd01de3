//! Sets `min-replicas-to-write` of the primaries, so that an isolated one refuses writes of clients that still reach it.
//!
//! A primary needs one replica less than it has: if one fails, writes continue. So a group with a single replica has no
//! such limit. A new primary starts without a limit, because its replicas connect later (`servers.rs`).
//!
//! This only applies if the setting `min_replicas_to_write` is not 0. Otherwise, the dashboard never changes
//! the value.

use std::rc::Rc;
use std::time::Duration;

use net::probe::ListedReplica;
use slog::warn;
use tokio::time::sleep;

use crate::clients::servers::ServerInfo;
use crate::control::Control;

const PERIOD: Duration = Duration::from_secs(2);

/// Sets the value on each primary until the task is aborted.
pub(crate) async fn run(control: Rc<Control>) {
    let wanted = control.settings.min_replicas_to_write;
    if wanted == 0 {
        return;
    }
    let max_lag = control.settings.failover.after;
    loop {
        let primaries = control
            .read(|product| Vec::from_iter(product.primaries().map(|(_, addr)| addr.to_owned())));
        for addr in primaries {
            let info = control
                .servers
                .last()
                .get(&addr)
                .and_then(|last| last.observed.answer.clone().ok());
            let Some(info) =
                info.filter(|info| info.get("role").is_some_and(|role| role == "master"))
            else {
                continue;
            };
            let replicas = limit(&info, wanted);
            if let Err(error) = control.servers.set_min_replicas(&addr, replicas, max_lag).await {
                warn!(
                    control.log,
                    "cannot set min-replicas-to-write";
                    "server" => addr,
                    "error" => %error
                );
            }
        }
        sleep(PERIOD).await;
    }
}

/// The value for a primary with this INFO.
fn limit(info: &ServerInfo, wanted: usize) -> usize {
    let replicas = (0..).map_while(|index| info.get(&format!("slave{index}")));
    let online =
        replicas.filter_map(|line| ListedReplica::parse(line)).filter(|one| one.is_online).count();
    wanted.min(online.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_replica_may_always_fail() {
        let online = "ip=10.0.0.1,port=6379,state=online,offset=5,lag=0";
        let loading = "ip=10.0.0.1,port=6379,state=wait_bgsave,offset=0,lag=0";
        for (replicas, wanted, expected) in [
            (vec![], 1, 0),
            (vec![online], 1, 0),
            (vec![online, online], 1, 1),
            (vec![online, online], 5, 1),
            (vec![online, loading], 1, 0),
            (vec![online, online, online], 1, 1),
        ] {
            let fields = replicas.iter().enumerate();
            let info =
                fields.map(|(at, text)| (format!("slave{at}"), (*text).to_owned())).collect();
            assert_eq!(limit(&info, wanted), expected, "{replicas:?}");
        }
    }
}
