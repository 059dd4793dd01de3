//! Decides whether a running proxy can serve changed settings.
//!
//! Pure.

use routing::BackendAddr;
use samaritan::Service;

use crate::samaritan_services::settings::servers;

/// What a change requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Nothing.
    None,
    /// The proxy has to know these nodes of its cluster.
    Nodes(Vec<BackendAddr>),
    /// A new proxy.
    Replace,
}

/// Compares the settings of a running proxy with the wanted ones. `is_cluster`: whether its servers are a Redis
/// Cluster.
pub(super) fn change(running: &Service, wanted: &Service, is_cluster: bool) -> Change {
    if running.config != wanted.config {
        return Change::Replace;
    }
    let old: Vec<_> = servers(running).collect();
    let new: Vec<_> = servers(wanted).collect();
    if old == new {
        return Change::None;
    }
    // With a common node, it is the same cluster, and the proxy finds the others itself. A single server is used
    // as long as it is in the list: another one may have other keys.
    let has_common = old.iter().any(|server| new.contains(server));
    match (has_common, is_cluster) {
        (true, true) => Change::Nodes(new.iter().filter_map(|addr| addr.parse().ok()).collect()),
        (true, false) => Change::None,
        (false, _) => Change::Replace,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(ports: &[u16], timeout: &str) -> Service {
        let endpoint = |port: &u16| format!("{{address: {{ip: 10.0.0.1, port: {port}}}}}");
        let endpoints: Vec<String> = ports.iter().map(endpoint).collect();
        let text = format!(
            "admin: {{bind: {{ip: 127.0.0.1}}}}\nstatic_services:\n- name: a\n  config: {{listener: {{address: \
             {{ip: 127.0.0.1}}}}, protocol: Redis, connect_timeout: {timeout}}}\n  endpoints: [{}]\n",
            endpoints.join(", ")
        );
        samaritan::parse(&text, false).bootstrap.unwrap().services.remove(0)
    }

    #[test]
    fn only_other_settings_and_other_clusters_need_a_new_proxy() {
        let check = |old: &[u16], new: &[u16], is_cluster, expected: Change| {
            let change = change(&service(old, "1s"), &service(new, "1s"), is_cluster);
            assert_eq!(change, expected, "{old:?} {new:?}");
        };
        let nodes = |ports: &[u16]| {
            Change::Nodes(
                ports.iter().map(|it| format!("10.0.0.1:{it}").parse().unwrap()).collect(),
            )
        };
        for is_cluster in [false, true] {
            check(&[1], &[1], is_cluster, Change::None);
            check(&[1], &[2], is_cluster, Change::Replace);
        }
        check(&[1], &[1, 2], false, Change::None);
        check(&[1, 2], &[2, 3], true, nodes(&[2, 3]));
        assert_eq!(change(&service(&[1], "1s"), &service(&[1], "2s"), true), Change::Replace);
    }
}
