//! The banner on standard output when a proxy starts: its addresses and backends. It is not printed with a
//! JSON log.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use routing::{BackendAddr, SlotTable};

use crate::process::logging::escaped;
use crate::proxy::backends::Probed;

/// The source of the slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The command line or the settings.
    Given,
    /// The `state_dir`.
    Saved,
    /// A dashboard will assign them.
    Awaited,
}

impl Origin {
    pub(crate) fn of(is_saved: bool, is_online: bool) -> Self {
        match (is_saved, is_online) {
            (true, _) => Self::Saved,
            (false, true) => Self::Given,
            (false, false) => Self::Awaited,
        }
    }
}

/// The content of the banner.
pub(crate) struct Banner<'a> {
    pub(crate) listen: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) workers: usize,
    pub(crate) is_tls_only: bool,
    pub(crate) table: &'a SlotTable,
    pub(crate) backends: &'a [Probed],
    /// Servers without slots.
    pub(crate) unused: &'a [BackendAddr],
    /// The lines of `keyway serve`, instead of those about the admin API and the backends.
    pub(crate) product: Option<&'a str>,
    pub(crate) origin: Origin,
    /// The directory with the state; `None` if nothing is saved.
    pub(crate) state_dir: Option<&'a Path>,
}

/// Prints the banner to standard output.
pub(crate) fn print(banner: &Banner<'_>) {
    let text = compose(banner);
    // Standard output may be closed. The log contains the same information.
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

fn compose(banner: &Banner<'_>) -> String {
    let Banner {
        listen,
        admin,
        workers,
        table,
        backends,
        unused,
        origin,
        state_dir,
        is_tls_only,
        product,
    } = *banner;
    let mut text = String::new();
    let threads = if workers == 1 { "worker" } else { "workers" };
    let _ = writeln!(text, "\n  keyway {}  ·  {workers} {threads}\n", env!("CARGO_PKG_VERSION"));
    let (client, note) = reachable(listen);
    let _ = writeln!(
        text,
        "  clients  {client}{note}    redis-cli{} -h {} -p {}",
        if is_tls_only { " --tls" } else { "" },
        client.ip(),
        client.port()
    );
    if let Some(lines) = product {
        return text + lines;
    }
    let (admin, note) = reachable(admin);
    let _ = writeln!(text, "  admin    {}{note}\n", admin_api::http::url_of(admin, "/"));
    for (addr, report) in backends {
        let slots = table
            .assignments()
            .filter(|(_, assignment)| assignment.primary.as_ref() == Some(addr))
            .count();
        let what = match report {
            Ok(report) => {
                let replicas = match report.replicas {
                    0 => String::new(),
                    1 => ", 1 replica".to_owned(),
                    count => format!(", {count} replicas"),
                };
                let role = if report.role == "slave" { "replica (!)" } else { "primary" };
                format!("{} {}, {role}{replicas}", report.server, report.version)
            }
            Err(error) => error.to_string(),
        };
        let _ = writeln!(text, "  backend  {addr}  {slots:>4} slots  {}", escaped(&what));
    }
    for addr in unused {
        let _ = writeln!(
            text,
            "  backend  {addr}     0 slots  add some with `keyway admin slots move`"
        );
    }
    if let Some(path) = state_dir {
        let note = if origin == Origin::Saved { "  (slots loaded from there)" } else { "" };
        let _ = writeln!(text, "  state    {}{note}", escaped(&path.display().to_string()));
    }
    match origin {
        Origin::Given | Origin::Saved => {}
        Origin::Awaited => {
            let _ = writeln!(text, "  slots    none yet: waiting for a dashboard\n");
            return text;
        }
    }
    let offline = table.assignments().filter(|(_, assignment)| assignment.is_offline()).count();
    if offline > 0 {
        let _ = writeln!(text, "  offline  {offline} slots have no backend: requests to them fail");
    }
    text.push('\n');
    text
}

/// The address to connect to, with a note for listeners on all interfaces.
fn reachable(bound: SocketAddr) -> (SocketAddr, &'static str) {
    let loopback: IpAddr = match bound.ip() {
        ip if !ip.is_unspecified() => return (bound, ""),
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    (SocketAddr::new(loopback, bound.port()), " (and all other addresses of this machine)")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::backends::ProbeFailure;
    use net::probe::ProbeReport;

    fn banner<'a>(table: &'a SlotTable, origin: Origin) -> Banner<'a> {
        Banner {
            is_tls_only: false,
            listen: "127.0.0.1:19000".parse().unwrap(),
            admin: "127.0.0.1:11080".parse().unwrap(),
            workers: 2,
            table,
            backends: &[],
            unused: &[],
            product: None,
            origin,
            state_dir: None,
        }
    }

    #[test]
    fn the_banner_shows_addresses_and_backends() {
        let addrs: Vec<BackendAddr> = vec!["h:1".parse().unwrap(), "h:2".parse().unwrap()];
        let table = SlotTable::spread(&addrs).unwrap();
        let report = ProbeReport {
            server: "redis".to_owned(),
            version: "7.0.15".to_owned(),
            role: "master".to_owned(),
            replicas: 1,
            ..ProbeReport::default()
        };
        let failure = ProbeFailure::NoResponse("refused".to_owned());
        let backends = vec![(addrs[0].clone(), Ok(report)), (addrs[1].clone(), Err(failure))];
        let unused = ["h:3".parse().unwrap()];
        let text = compose(&Banner {
            backends: &backends,
            unused: &unused,
            state_dir: Some(Path::new("/state/a")),
            ..banner(&table, Origin::Saved)
        });
        assert!(text.contains("redis-cli -h 127.0.0.1 -p 19000"));
        assert!(text.contains("admin    http://127.0.0.1:11080/"));
        assert!(text.contains("backend  h:1   512 slots  redis 7.0.15, primary, 1 replica\n"));
        assert!(text.contains("backend  h:2   512 slots  does not respond: refused\n"));
        assert!(text.contains("backend  h:3     0 slots  add some with"));
        assert!(text.contains("state    /state/a  (slots loaded from there)\n"));
        assert!(!text.contains("offline"));
    }
    #[test]
    fn an_unspecified_address_becomes_the_loopback() {
        let check = |bound: &str, expected: &str| {
            assert_eq!(reachable(bound.parse().unwrap()).0.to_string(), expected);
        };
        check("0.0.0.0:19000", "127.0.0.1:19000");
        check("[::]:19000", "[::1]:19000");
        check("10.0.0.7:19000", "10.0.0.7:19000");
    }

    #[test]
    fn slots_of_a_dashboard_are_not_reported_as_offline() {
        let table = SlotTable::offline();
        let text = compose(&banner(&table, Origin::Awaited));
        assert!(text.contains("waiting for a dashboard"), "{text}");
        assert!(!text.contains("fail"), "{text}");
        let text = compose(&banner(&table, Origin::Given));
        assert!(text.contains("1024 slots have no backend: requests to them fail"), "{text}");
    }
}
