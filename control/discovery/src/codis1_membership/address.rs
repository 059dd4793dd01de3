//! The addresses in the proxy's node, where clients and dashboards find them.
//!
//! | setting  | codis1, reborn     | codis2                                                          |
//! |----------|--------------------|-----------------------------------------------------------------|
//! | is set   | the setting        | the setting                                                     |
//! | is empty | the machine's name | the configured host; the machine's name for 0.0.0.0, 127.0.0.* and an empty host |
//!
//! Pure. The fence is named after the address, so the address must be the same after a restart.

use config::Topology;

/// The advertised address of a listener. `given` is the setting for it, which may be empty, `configured` the
/// address in the settings of the listener, and `port` its actual port.
#[must_use]
pub fn advertised(
    topology: Topology,
    given: &str,
    configured: &str,
    port: u16,
    hostname: &str,
) -> String {
    if !given.is_empty() {
        return given.to_owned();
    }
    let host = configured.rsplit_once(':').map_or("", |(host, _)| host);
    let is_reachable =
        !matches!(host, "" | "0.0.0.0" | "localhost") && !host.starts_with("127.0.0.");
    match topology {
        Topology::Codis2 if is_reachable => format!("{host}:{port}"),
        Topology::Codis1 | Topology::Codis2 | Topology::Codis3 | Topology::Reborn => {
            format!("{hostname}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(topology: Topology, given: &str, configured: &str, expected: &str) {
        assert_eq!(advertised(topology, given, configured, 9000, "vm"), expected);
    }

    #[test]
    fn the_advertised_address_depends_on_the_topology() {
        check(Topology::Codis1, "", "10.0.0.1:9000", "vm:9000");
        check(Topology::Reborn, "", "0.0.0.0:0", "vm:9000");
        check(Topology::Codis2, "", "10.0.0.1:9000", "10.0.0.1:9000");
        check(Topology::Codis2, "", ":9000", "vm:9000");
        check(Topology::Codis2, "", "127.0.0.1:9000", "vm:9000");
        for topology in [Topology::Codis1, Topology::Codis2, Topology::Reborn] {
            check(topology, "proxy.example:1", "0.0.0.0:9000", "proxy.example:1");
        }
    }
}
