//! The cost of TLS and of restricted users.
//!
//! One Keyway and one haproxy serve all cases, each with and without TLS. Their servers have no TLS.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::client::Client;
use crate::load::{self, Load};
use crate::measure::Spread;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::{Additions, Rig, TargetKind, free_addr};
use crate::tell;
use crate::workloads::WORKLOADS;

const RULES: &str = "on >password ~other:* %R~small* ~cache:* +@read +@write -@dangerous +config";

/// Who sends the requests.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Case {
    Plain,
    Tls,
    HaproxyTls,
    FileUser,
    ServerUser,
}

/// The title, the workload, the measured case, the one to compare it with, and the limit of their ratio.
const ROWS: [(&str, &str, Case, Case, f64); 4] = [
    ("TLS / haproxy with TLS, pipeline 1", "get64-p1", Case::Tls, Case::HaproxyTls, 0.8),
    ("TLS / haproxy with TLS, pipeline 16", "get64-p16", Case::Tls, Case::HaproxyTls, 1.0),
    ("user of `acl_file` / no user, pipeline 16", "get64-p16", Case::FileUser, Case::Plain, 1.3),
    ("user of the servers / no user, pipeline 16", "get64-p16", Case::ServerUser, Case::Plain, 1.3),
];

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    rounds: u32,
    seconds: u32,
) -> Result<String> {
    let dir = tempfile::tempdir().context("create a temporary directory")?;
    let [pem, users, log] =
        ["own.pem", "users.acl", "log"].map(|name| dir.path().join(name).display().to_string());
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(' '));
    openssl.args(["-subj", "/CN=bench", "-keyout", &format!("{pem}.key"), "-out", &pem]);
    processes.run("openssl", &mut openssl, log.as_ref(), Duration::from_secs(30))?;
    fs::write(&users, format!("user of-file {RULES}")).context("write the users")?;
    let (keyway, haproxy) = (free_addr()?, free_addr()?);
    let additions = Additions {
        variables: vec![
            ("KEYWAY_TLS_LISTEN", keyway.to_string()),
            ("KEYWAY_TLS_CERT_FILE", pem.clone()),
            ("KEYWAY_TLS_KEY_FILE", format!("{pem}.key")),
            ("KEYWAY_ACL_FILE", users),
            ("KEYWAY_SESSION_ACL_USERS", "true".to_owned()),
        ],
        haproxy_lines: format!("  bind {haproxy} ssl crt {pem}\n"),
        ..Additions::default()
    };
    let rig = Rig::start_with(
        processes,
        programs,
        &[TargetKind::Keyway, TargetKind::Haproxy],
        additions,
    )?;
    for backend in &rig.backends {
        let request = format!("ACL SETUSER of-server {RULES}");
        Client::connect(backend.addr)?.call(&Vec::from_iter(request.split(' ')))?;
    }
    rig.targets.iter().try_for_each(load::fill)?;
    let cpu_us = |workload: &str, case| {
        let (kind, client) = match case {
            Case::Plain => (TargetKind::Keyway, String::new()),
            Case::Tls => (TargetKind::Keyway, format!("--tls --insecure -p {}", keyway.port())),
            Case::HaproxyTls => {
                (TargetKind::Haproxy, format!("--tls --insecure -p {}", haproxy.port()))
            }
            Case::FileUser => (TargetKind::Keyway, "--user of-file -a password".to_owned()),
            Case::ServerUser => (TargetKind::Keyway, "--user of-server -a password".to_owned()),
        };
        let load = Load { processes, programs, rig: &rig, seconds, client: &client };
        let workload = WORKLOADS.iter().find(|it| it.name == workload).context("no workload")?;
        let sample = load.measure(rig.target(kind)?, workload)?;
        tell(&format!("{} {case:?}: {} requests/s", workload.name, sample.requests_per_second));
        sample.proxy_cpu_us.context("no proxy")
    };
    table(rounds, cpu_us)
}

fn table(rounds: u32, cpu_us: impl Fn(&str, Case) -> Result<f64>) -> Result<String> {
    let mut text =
        "| CPU time per GET of 64 B | µs | ratio [min-max] | goal |\n|---|--:|--:|--:|\n"
            .to_owned();
    for (title, workload, ours, other, limit) in ROWS {
        let mut pairs = Vec::new();
        for round in 0..rounds {
            // No case always runs first.
            let (first, second) = if round % 2 == 0 { (ours, other) } else { (other, ours) };
            let pair = (cpu_us(workload, first)?, cpu_us(workload, second)?);
            pairs.push(if first == ours { pair } else { (pair.1, pair.0) });
        }
        let spread =
            |of: fn(&(f64, f64)) -> f64| Spread::of(pairs.iter().map(of)).context("no round");
        let Spread { median, min, max } = spread(|pair| pair.0 / pair.1)?;
        let [ours, other] =
            [spread(|pair| pair.0)?, spread(|pair| pair.1)?].map(|it| significant(it.median));
        writeln!(
            text,
            "| {title} | {ours} / {other} | {median:.2} [{min:.2}-{max:.2}] | {limit:.1} |"
        )?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_a_round_does_not_change_its_ratio() {
        let text = table(2, |_, case| Ok(if case == Case::Tls { 1.0 } else { 4.0 })).unwrap();
        assert!(text.contains("pipeline 1 | 1.00 / 4.00 | 0.25 [0.25-0.25] | 0.8 |"), "{text}");
    }
}
