//! HAProxy with the settings that `keyway setup` writes for the three machines of a network.

use std::net::SocketAddr;
use std::path::Path;

use integration::network::Host;
use integration::process::Process;

/// The port for applications.
pub(crate) const PORT: u16 = 6379;

pub(crate) fn start(host: Host, dir: &Path, settings: &str) -> Process {
    let file = dir.join("haproxy.cfg");
    std::fs::write(&file, settings).unwrap();
    let mut command = host.command("/usr/sbin/haproxy");
    Process::spawn("haproxy", command.args(["-db", "-f"]).arg(file)).unwrap()
}

/// Writes the files of a site to `site` in the directory, and returns the settings for a load balancer with this address.
pub(crate) fn settings_of_setup(dir: &Path, balancer: &str) -> String {
    let setup = format!("setup site 127.0.0.10 127.0.0.11 127.0.0.12 --balancer {balancer}");
    let output = integration::proxy::command(dir).args(setup.split(' ')).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");

    let folder = dir.join("site/load_balancer");
    // The namespace of the test has no user `haproxy`.
    std::fs::read_to_string(folder.join("haproxy.cfg"))
        .unwrap()
        .replace("    user haproxy\n    group haproxy\n", "")
        .replace("/etc/haproxy", &folder.display().to_string())
}

/// Starts it for proxies with other ports, and without TLS. Each has its address for clients, and its admin port.
pub(crate) fn start_for(host: Host, dir: &Path, proxies: &[(SocketAddr, u16)]) -> Process {
    let mut settings = settings_of_setup(dir, &host.ip().to_string());
    let ca_file = dir.join("site/load_balancer/keyway-ca.crt");
    settings = settings.replace(&format!(" check-ssl ca-file {}", ca_file.display()), "");
    for (clients, admin) in proxies {
        let written = format!("{}:19000", clients.ip());
        settings = settings.replace(&written, &format!("{clients} port {admin}"));
    }
    start(host, dir, &settings)
}
