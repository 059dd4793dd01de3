//! Validates the settings for coordinators: of the product (`topology`, `coordinator_*`,
//! `proxy_id`) and for Jodis clients (`jodis_*`).
//!
//! Other tools of the product read the node of the proxy. They use the name of the node as the
//! proxy id, and expect addresses with exactly one colon.

use std::time::Duration;

use crate::addr;
use crate::choices::{Choice as _, CoordinatorName, ProtoType, Topology};
use crate::settings::Config;
use crate::state_path::StatePath;
use crate::typed_addr::Peer;
use crate::units::duration_text;
use crate::validate::{Finding, Findings};
use crate::words::plain_word;

/// With a shorter timeout, a short pause of the coordinator would expire the session.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Dashboards remove a proxy that has not confirmed a slot update within this time.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A coordinator that Codis supports and Keyway does not.
const FILESYSTEM: [&str; 2] = ["filesystem", "fs"];

/// Checks the settings.
pub(crate) fn check(config: &mut Config, findings: &mut Findings) {
    let jodis_name = CoordinatorName::of_word(&config.jodis_name).unwrap_or_default();
    for (key, addrs, name) in [
        ("coordinator_addr", &mut config.coordinator_addr, config.coordinator_name),
        ("jodis_addr", &mut config.jodis_addr, jodis_name),
    ] {
        let peer = match name {
            CoordinatorName::ZooKeeper => Peer::ZOOKEEPER,
            CoordinatorName::Etcd => Peer::ETCD,
        };
        findings.parse_optional_addr(key, addrs, |text| peer.addrs(text));
    }
    let timeout = config.coordinator_session_timeout;
    findings.require(timeout >= SESSION_TIMEOUT_MIN, "coordinator_session_timeout", || {
        format!("must be at least {}", duration_text(SESSION_TIMEOUT_MIN))
    });
    if config.topology.is_in_coordinator() {
        check_membership(config, findings);
        check_advertised_addresses(config, findings);
        check_times(config, findings);
    } else {
        findings.warn_if(!config.coordinator_addr.is_empty(), "coordinator_addr", || {
            "has no effect with `topology = \"codis3\"`: set `topology` to `codis1`, `codis2` or \
             `reborn` (--topology, KEYWAY_TOPOLOGY)"
                .to_owned()
        });
    }
    check_jodis(config, findings);
}

/// An error about `key` that `topology` causes. It points to `topology` if `key` is not set.
fn because_of_topology(key: &'static str, topology: Topology, rest: &str) -> Finding {
    let text = format!("`{key}` {rest} with `topology = \"{topology}\"`");
    Finding { key, other: Some("topology"), text }
}

fn check_membership(config: &mut Config, findings: &mut Findings) {
    let topology = config.topology;
    if config.coordinator_addr.is_empty() {
        let mut finding = because_of_topology("coordinator_addr", topology, "is required");
        finding
            .text
            .push_str(": set the addresses of the coordinator, like `10.0.0.1:2181,10.0.0.2:2181`");
        findings.errors.push(finding);
    }
    let id = config.proxy_id.as_str();
    if id.is_empty() {
        let mut finding = because_of_topology("proxy_id", topology, "is required");
        finding.text.push_str(": set a unique name for this proxy");
        findings.errors.push(finding);
    }
    let is_name = !matches!(id, "." | "..")
        && !id.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control());
    findings.require(is_name, "proxy_id", || {
        "is used as the name of a node: it must not be `.` or `..`, or contain `/`, white space \
         or control characters"
            .to_owned()
    });
    if matches!(config.state_dir, StatePath::Directory(_)) {
        let mut finding = because_of_topology("state_dir", topology, "cannot be used");
        finding.text.push_str(": the slots come from the coordinator");
        findings.errors.push(finding);
    }
    if topology == Topology::Codis2 {
        let parse = |text: &str| Peer::OLD_DASHBOARD.addr(text);
        findings.parse_optional_addr("dashboard_addr", &mut config.dashboard_addr, parse);
    }
}

fn check_advertised_addresses(config: &Config, findings: &mut Findings) {
    for (key, text) in [
        ("proxy_addr", &config.listen_addr().to_owned()),
        ("admin_addr", &config.admin_addr),
        ("host_proxy", &config.host_proxy),
        ("host_admin", &config.host_admin),
    ] {
        if addr::host(text).contains(':') {
            let mut finding =
                because_of_topology(key, config.topology, "cannot be an IPv6 address");
            finding.text.push_str(": its tools do not support them");
            findings.errors.push(finding);
        }
    }
    for (key, addr, advertised_key, advertised) in [
        ("proxy_addr", &config.listen_addr().to_owned(), "host_proxy", &config.host_proxy),
        ("admin_addr", &config.admin_addr, "host_admin", &config.host_admin),
    ] {
        let is_loopback = addr::host(addr).starts_with("127.") || addr::host(addr) == "localhost";
        findings.warn_if(is_loopback && advertised.is_empty(), key, || {
            format!(
                "is `{addr}`, which other machines cannot reach: listen on `0.0.0.0`, or set \
                 `{advertised_key}`"
            )
        });
    }
    if config.proto_type == ProtoType::Tcp6 {
        let finding = because_of_topology("proto_type", config.topology, "cannot be `tcp6`");
        findings.errors.push(finding);
    }
}

fn check_times(config: &Config, findings: &mut Findings) {
    let reply = config.backend_recv_timeout;
    findings.warn_if(
        reply.is_zero() || reply > CONFIRMATION_TIMEOUT,
        "backend_recv_timeout",
        || {
            format!(
                "should be at most {}: the dashboard removes a proxy that has not confirmed a \
                 slot update by then",
                duration_text(CONFIRMATION_TIMEOUT)
            )
        },
    );
    let is_shorter = reply.is_zero() || config.migration_timeout < reply;
    if !is_shorter {
        findings.warnings.push(Finding {
            key: "migration_timeout",
            other: Some("backend_recv_timeout"),
            text: format!(
                "`migration_timeout` should be shorter than `backend_recv_timeout`, which is {}: \
                 otherwise the connection is closed before the source can reply",
                duration_text(reply)
            ),
        });
    }
}

fn check_jodis(config: &mut Config, findings: &mut Findings) {
    config.jodis_name = plain_word(&config.jodis_name);
    let name = config.jodis_name.as_str();
    if config.jodis_addr.is_empty() {
        // Without an address, Codis does not register either. So a name alone is only a warning.
        return findings.warn_if(!name.is_empty(), "jodis_name", || {
            "has no effect: `jodis_addr` is empty, so the proxy does not register".to_owned()
        });
    }
    let known = "`zookeeper` or `etcd`";
    if name.is_empty() {
        findings.errors.push(Finding {
            key: "jodis_name",
            other: Some("jodis_addr"),
            text: format!("`jodis_name` is required with `jodis_addr`: {known}"),
        });
    } else if FILESYSTEM.contains(&name) {
        findings.require(false, "jodis_name", || {
            format!(
                "cannot be `{name}`: clients on other machines cannot read local files, use {known}"
            )
        });
    } else if CoordinatorName::of_word(name).is_none() {
        findings.require(false, "jodis_name", || format!("must be {known}, not `{name}`"));
    }
    let timeout = config.jodis_timeout;
    let is_long_enough = timeout.is_zero() || timeout >= SESSION_TIMEOUT_MIN;
    findings.require(is_long_enough, "jodis_timeout", || {
        format!("must be at least {}", duration_text(SESSION_TIMEOUT_MIN))
    });
    findings.warn_if(config.topology.is_in_coordinator(), "jodis_addr", || {
        format!(
            "has no effect with `topology = \"{}\"`: clients find the proxy in the coordinator of \
             the product",
            config.topology
        )
    });
}

#[cfg(test)]
mod tests;
