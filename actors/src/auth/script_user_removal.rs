//! Deletes script users from the servers: those of this proxy that are not needed, and those of proxies that
//! have stopped.
//!
//! Bounds: one new connection per server and [`SEARCH_PERIOD`], and one per [`PERIOD`] if there is something to delete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use net::client::within;
use net::script_users::remove_abandoned;
use net::{ClientError, Connector};
use routing::BackendAddr;
use slog::{Logger, warn};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::logins::is_acl_user;
use crate::topology::{QuerySlots, TopologyActor};
use crate::worker::Shared;

const PERIOD: Duration = Duration::from_secs(1);

/// How often each server is searched for abandoned users.
const SEARCH_PERIOD: Duration = Duration::from_secs(60);

/// How long a user is kept after its last script.
const IDLE_MAX: Duration = Duration::from_secs(60);

const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for deleting users at the end of the process. A hanging server delays the end by this time.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Enough for CLIENT LIST with 100,000 connections.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Runs until the proxy stops, if it can have restricted users.
pub async fn run(shared: Arc<Shared>, topology: Addr<TopologyActor>, log: Logger) {
    let settings = &shared.settings;
    let has_users = settings.acl_file.is_some() || settings.config.session_acl_users;
    if !has_users && !settings.config.operator_commands {
        return;
    }
    let mut servers_to_search = BTreeSet::new();
    let mut refusing = BTreeSet::new();
    let mut last_search = Instant::now();
    loop {
        sleep(PERIOD).await;
        // Users are kept on a server that refuses deletions, because it would otherwise collect another user
        // after each pause.
        let mut due = shared.users.created.take_unused(|purpose, idle| {
            (idle < IDLE_MAX || refusing.contains(&purpose.server))
                && is_acl_user(settings, &purpose.user)
        });
        if has_users && (servers_to_search.is_empty() || last_search.elapsed() >= SEARCH_PERIOD) {
            let Ok(table) = topology.send(QuerySlots).await else { return };
            let servers = table.assignments().flat_map(|(_, slot)| {
                slot.primary.iter().chain(slot.replica_groups.iter().flatten())
            });
            servers_to_search = servers.cloned().collect();
            last_search = Instant::now();
            // A server with an entry is searched for abandoned users, even if the entry is empty.
            for server in servers_to_search.difference(&refusing) {
                due.entry(server.clone()).or_default();
            }
        }
        for (server, error) in remove(&shared, due).await {
            if matches!(&error, ClientError::Refused { reply, .. } if reply.starts_with("NOPERM"))
                && refusing.insert(server.clone())
            {
                warn!(log, "cannot delete the users of scripts: product_user needs \
                    +acl|deluser +acl|users +client|list";
                    "backend" => %server, "error" => %error);
            }
        }
    }
}

/// Deletes the script users of this proxy after the last request. Other proxies delete the users that remain.
pub async fn finish(shared: &Arc<Shared>) {
    let _ =
        timeout(STOP_TIMEOUT, remove(shared, shared.users.created.take_unused(|_, _| false))).await;
}

/// Deletes these users and the abandoned ones of their servers. Returns the failures.
async fn remove(
    shared: &Arc<Shared>,
    users: BTreeMap<BackendAddr, Vec<String>>,
) -> Vec<(BackendAddr, ClientError)> {
    let mut running = JoinSet::new();
    for (server, users) in users {
        let shared = Arc::clone(shared);
        running.spawn_local(async move {
            let error =
                within(SERVER_TIMEOUT, remove_from(&shared, &server, &users)).await.err()?;
            Some((server, error))
        });
    }
    running.join_all().await.into_iter().flatten().collect()
}

async fn remove_from(
    shared: &Shared,
    server: &BackendAddr,
    users: &[String],
) -> Result<(), ClientError> {
    let connector = Connector::new(server).with_credentials(shared.settings.credentials_of(server));
    let mut client =
        shared.connection_name.open(server, || connector.connect(REPLY_BYTES_MAX)).await?;
    for user in users {
        client.execute(&[b"ACL", b"DELUSER", user.as_bytes()]).await?;
    }
    remove_abandoned(&mut client, Some(shared.connection_name.get()), |user| {
        shared.users.created.contains(user)
    })
    .await
}
