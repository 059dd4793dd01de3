//! Finds out version and role of the backends, when the proxy starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::topology::{QuerySlots, TopologyActor};
use actors::worker::{Settings, Shared};
use anyhow::bail;
use net::probe::{ProbeReport, probe};
use routing::{BackendAddr, SlotTable};
use slog::{Logger, info, warn};
use thiserror::Error;
use tokio::time::sleep;

use crate::start::primaries;

/// The timeout for a backend. It allows for a lost packet or a fork, each of which can take a second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before the next attempt when no backend has responded.
const PROBE_PAUSE: Duration = Duration::from_secs(5);

/// The Redis version that clients see if no backend has responded: that of the command table.
const REDIS_VERSION_UNKNOWN: &str = "7.0.0";

/// A backend and the result of its probe.
pub(crate) type Probed = (BackendAddr, Result<ProbeReport, ProbeFailure>);

/// The reason why a backend cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum ProbeFailure {
    /// There is no valid response.
    #[error("does not respond: {0}")]
    NoResponse(String),
    /// The user of the proxy may not execute INFO.
    #[error("works, but refuses INFO: give `product_user` the rule +info")]
    InfoRefused,
    /// The backend refuses the password of the proxy, or requires one.
    #[error("refuses the password of the proxy, check {setting}: {error}")]
    PasswordRefused {
        /// Where the password is set.
        setting: String,
        /// The reply of the backend.
        error: String,
    },
}

/// Probes backends in parallel.
async fn probe_all(settings: &Settings, backends: Vec<BackendAddr>) -> Vec<Probed> {
    let probes: Vec<_> = backends
        .into_iter()
        .map(|addr| {
            let credentials = settings.credentials_of(&addr).clone();
            let setting = password_setting(settings, &addr);
            net::spawn(async move {
                let report = probe(&addr, &credentials, PROBE_TIMEOUT).await;
                let report = report.map_err(|error| {
                    if error.is_password_refused() {
                        ProbeFailure::PasswordRefused { setting, error: error.to_string() }
                    } else if is_not_permitted(&error) {
                        ProbeFailure::InfoRefused
                    } else {
                        ProbeFailure::NoResponse(error.to_string())
                    }
                });
                (addr, report)
            })
        })
        .collect();
    let mut probed = Vec::new();
    for probe in probes {
        probed.extend(probe.await);
    }
    probed
}

/// Whether the ACL of the server forbids the command.
fn is_not_permitted(error: &net::ClientError) -> bool {
    matches!(error, net::ClientError::Refused { reply, .. } if reply.starts_with("NOPERM"))
}

/// The setting with the password for a backend.
fn password_setting(settings: &Settings, addr: &BackendAddr) -> String {
    if settings.backend_credentials.iter().any(|(known, _)| known == addr) {
        "the URL of this server".to_owned()
    } else {
        format!("`{}`", config::setting_names().server_password)
    }
}

/// Probes backends and logs the results.
pub(crate) async fn probe_and_log(
    settings: &Settings,
    backends: Vec<BackendAddr>,
    log: &Logger,
) -> Vec<Probed> {
    let probed = probe_all(settings, backends).await;
    let is_cluster = !settings.config.cluster.is_empty();
    probed.iter().for_each(|(addr, report)| log_report(addr, report, is_cluster, log));
    warn_about_versions(&probed, log);
    probed
}

/// Warns if the backends can have different commands. Versions that only differ in their last number do not.
fn warn_about_versions(probed: &[Probed], log: &Logger) {
    let mut examples = BTreeMap::new();
    for (addr, report) in probed {
        // One example is kept for each server and version without its last number, such as 7.2.
        let Ok(ProbeReport { server, version, .. }) = report else { continue };
        let series = version.rsplit_once('.').map_or(&**version, |(series, _)| series);
        examples.entry((server, series)).or_insert_with(|| format!("{server} {version} on {addr}"));
    }
    if examples.len() > 1 {
        warn!(log, "backends have different versions: newer commands only work for some keys";
            "versions" => Vec::from_iter(examples.into_values()).join(", "));
    }
}

/// Sets the version that clients see, for a proxy whose slots are assigned after its start.
pub(crate) async fn learn_version(shared: Arc<Shared>, topology: Addr<TopologyActor>) {
    shared.lifecycle.started().await;
    while let Ok(table) = topology.send(QuerySlots).await {
        let probed = probe_all(&shared.settings, primaries(&table)).await;
        if probed.iter().any(|(_, report)| report.is_ok()) {
            return shared.set_redis_version(lowest_version(&probed));
        }
        sleep(PROBE_PAUSE).await;
    }
}

fn log_report(
    addr: &BackendAddr,
    report: &Result<ProbeReport, ProbeFailure>,
    is_cluster: bool,
    log: &Logger,
) {
    match report {
        Ok(report) => {
            info!(log, "backend found"; "backend" => %addr, "server" => &report.server,
                "version" => &report.version, "role" => &report.role,
                "replicas" => report.replicas);
            if report.role == "slave" {
                warn!(log, "backend is a replica: it will refuse writes"; "backend" => %addr);
            }
            if report.is_cluster && !is_cluster {
                warn!(
                    log,
                    "backend is a node of a Redis Cluster and will refuse keys of other nodes: \
                     use --cluster";
                    "backend" => %addr
                );
            }
        }
        Err(ProbeFailure::NoResponse(error)) => {
            warn!(log, "backend does not respond: requests to its slots will fail";
                "backend" => %addr, "error" => error);
        }
        Err(ProbeFailure::InfoRefused) => {
            warn!(
                log,
                "backend refuses INFO, so its version and role are unknown: give product_user the \
                 rule +info";
                "backend" => %addr
            );
        }
        Err(ProbeFailure::PasswordRefused { setting, error }) => {
            warn!(log, "backend refuses the password of the proxy: requests to its slots will fail";
                "backend" => %addr, "check" => setting, "error" => error);
        }
    }
}

/// Fails if more backends refuse the password than accept it. This process then must not replace a running
/// one, which continues.
pub(crate) fn check_password(probed: &[Probed]) -> anyhow::Result<()> {
    let accepted = probed.iter().filter(|(_, report)| report.is_ok()).count();
    let mut refusals = probed.iter().filter_map(|(addr, report)| match report {
        Err(failure @ ProbeFailure::PasswordRefused { .. }) => Some((addr, failure)),
        _ => None,
    });
    let refused = refusals.clone().count();
    if refused > accepted
        && let Some((addr, failure)) = refusals.next()
    {
        bail!("the servers do not accept the new settings: {addr} {failure}");
    }
    Ok(())
}

/// Checks the password with the slots of the running process, if no backend in `probed` has
/// accepted it: the configured nodes of a cluster may be down, and a proxy under a dashboard knows
/// no servers at its start.
pub(crate) async fn check_password_again(
    settings: &Settings,
    probed: &[Probed],
    table: &SlotTable,
) -> anyhow::Result<()> {
    if probed.iter().any(|(_, report)| report.is_ok()) {
        return Ok(());
    }
    let mut others = primaries(table);
    others.retain(|addr| probed.iter().all(|(known, _)| known != addr));
    check_password(&probe_all(settings, others).await)
}

/// The lowest Redis version: clients may use what every backend supports.
pub(crate) fn lowest_version(probed: &[Probed]) -> String {
    let reports = probed.iter().filter_map(|(_, report)| report.as_ref().ok());
    let versions =
        reports.map(|report| report.redis_version.as_str()).filter(|version| !version.is_empty());
    let parts = |version: &&str| -> Vec<u32> {
        version.split('.').map(|part| part.parse().unwrap_or(0)).collect()
    };
    versions.min_by_key(parts).unwrap_or(REDIS_VERSION_UNKNOWN).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(versions: &[&str], expected: &str) {
        let probed: Vec<Probed> = versions
            .iter()
            .map(|version| {
                let report =
                    ProbeReport { redis_version: (*version).to_owned(), ..ProbeReport::default() };
                ("h:1".parse().unwrap(), Ok(report))
            })
            .collect();
        assert_eq!(lowest_version(&probed), expected, "{versions:?}");
    }

    #[test]
    fn clients_see_the_lowest_version() {
        check(&["7.0.15", "6.2.14", "7.2.4"], "6.2.14");
        check(&["7.0.9", "7.0.15"], "7.0.9");
        check(&[], "7.0.0");
    }
}
