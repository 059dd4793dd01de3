//! Three machines in network namespaces, with a firewall between them.
//!
//! ```text
//!  the test, 127.0.0.1 ── bridge ─┬─ machine 0, 127.0.0.10
//!                                 ├─ machine 1, 127.0.0.11
//!                                 ├─ machine 2, 127.0.0.12
//!                                 └─ the load balancer, 127.0.0.13
//! ```
//! [`isolated`] repeats the test in new namespaces, so nothing changes the network of the real machine, and all processes end
//! with the test. That needs root or unprivileged user namespaces. The test itself always reaches all machines.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use crate::log::note_fault;
use crate::process::Process;
use crate::wait::{DEADLINE, wait_until};

/// The number of machines.
pub const MACHINES: usize = 3;

/// The index of a further host, for a load balancer.
pub const BALANCER: usize = MACHINES;

/// Set in the process that runs in the new namespaces.
const IS_ISOLATED: &str = "TEST_IS_ISOLATED";

const NAMESPACES: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

/// Lets loopback addresses leave the loopback interface.
const ROUTE_LOOPBACK: &str = "ip link set lo up; ip address flush dev lo
    echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet";

/// Where a process runs. The default is beside the test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    ip: Ipv4Addr,
    /// A process in its namespaces.
    owner: Option<u32>,
}

impl Default for Host {
    fn default() -> Self {
        Self { ip: Ipv4Addr::LOCALHOST, owner: None }
    }
}

impl Host {
    /// Its IP address.
    #[must_use]
    pub fn ip(self) -> Ipv4Addr {
        self.ip
    }

    /// The address of one of its ports.
    #[must_use]
    pub fn addr(self, port: u16) -> SocketAddr {
        (self.ip, port).into()
    }

    /// A command that runs a program there. The child process is that program.
    #[must_use]
    pub fn command(self, program: impl AsRef<OsStr>) -> Command {
        let Some(owner) = self.owner else { return Command::new(program) };
        let mut command = Command::new("nsenter");
        command.args(["--target", &owner.to_string(), "--net", "--uts"]).arg(program);
        command
    }

    fn run(self, script: &str) {
        let output = self
            .command("sh")
            .args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin; {script}")])
            .output();
        assert!(
            output.as_ref().is_ok_and(|output| output.status.success()),
            "{script}: {output:?}; get the programs with: sudo apt-get install iproute2 nftables"
        );
    }
}

/// Starts the current test again in new namespaces, and calls the function there.
///
/// # Panics
/// When it fails, or the namespaces are not permitted.
pub fn isolated(test: impl FnOnce()) {
    if std::env::var_os(IS_ISOLATED).is_some() {
        return test();
    }
    let trial = Command::new("unshare").args(NAMESPACES).arg("true").output();
    assert!(
        trial.as_ref().is_ok_and(|output| output.status.success()),
        "this test needs network namespaces: run it as root, in a privileged container, or allow \
         unprivileged user namespaces: {trial:?}"
    );
    let thread = std::thread::current();
    let output = Command::new("unshare")
        .args(NAMESPACES)
        .arg(std::env::current_exe().expect("the test has a program"))
        .args([
            "--exact",
            thread.name().expect("the thread has the name of its test"),
            "--nocapture",
        ])
        .env(IS_ISOLATED, "1")
        .stderr(std::process::Stdio::inherit())
        .output()
        .expect("the trial has started `unshare`");
    let summary = String::from_utf8_lossy(&output.stdout);
    assert!(summary.contains("ok. 1 passed"), "the test has failed in its namespaces");
}

/// The machines of a test.
#[derive(Debug)]
pub struct Network {
    hosts: [Host; MACHINES + 1],
    _owners: Vec<Process>,
}

impl Network {
    /// Creates the machines. Call it once, before the test opens a port.
    ///
    /// # Panics
    /// Outside of [`isolated`], and when `ip` or `nft` fails, as all other functions.
    #[must_use]
    pub fn create() -> Self {
        let is_isolated = std::env::var_os(IS_ISOLATED).is_some() && std::process::id() == 1;
        assert!(is_isolated, "a network may only be created within `isolated`");
        Host::default().run(&format!(
            "{ROUTE_LOOPBACK}; ip link add name switch up type bridge
            ip address add 127.0.0.1/24 dev switch scope global"
        ));
        let mut owners = Vec::new();
        let hosts = [10, 11, 12, 13].map(|number| {
            let owner = new_namespaces();
            let id = owner.id();
            owners.push(owner);
            Host::default().run(&format!(
                "ip link add name port{number} type veth peer name eth0 netns {id}
                ip link set port{number} master switch up"
            ));
            let ip = Ipv4Addr::new(127, 0, 0, number);
            let host = Host { ip, owner: Some(id) };
            host.run(&format!(
                "{ROUTE_LOOPBACK}; hostname machine{number}
                ip address add {ip}/24 dev eth0 scope global; ip link set eth0 up
                nft 'add table ip faults; add chain ip faults input \
                    {{ type filter hook input priority 0; }}'"
            ));
            host
        });
        Self { hosts, _owners: owners }
    }

    /// One of the machines, or the [`BALANCER`].
    #[must_use]
    pub fn host(&self, machine: usize) -> Host {
        *self.hosts.get(machine).expect("the machine exists")
    }

    /// Drops the packets of all connections that one machine opens, or has opened, to another one.
    pub fn cut(&self, from: usize, to: usize) {
        note_fault();
        // Only listeners have ports in this range.
        let rule = |peer: usize, port| {
            format!(
                "nft add rule ip faults input ip saddr {} tcp {port} 1-32767 drop",
                self.host(peer).ip
            )
        };
        self.host(to).run(&rule(from, "dport"));
        self.host(from).run(&rule(to, "sport"));
    }

    /// Refuses all connections of the machines to a port. `resets`: also the open ones end, instead of hanging.
    pub fn reject(&self, machine: usize, port: u16, resets: bool) {
        note_fault();
        let answer = if resets { "with tcp reset" } else { "" };
        self.host(machine).run(&format!(
            "nft add rule ip faults input ip saddr != 127.0.0.1 tcp dport {port} reject {answer}"
        ));
    }

    /// Ends all cuts.
    pub fn repair(&self) {
        self.hosts.iter().for_each(|host| host.run("nft flush chain ip faults input"));
    }
}

/// Starts a process that only keeps its namespaces alive.
fn new_namespaces() -> Process {
    let mut command = Command::new("unshare");
    let owner = Process::spawn("unshare", command.args(["--net", "--uts", "sleep", "infinity"]));
    let owner = owner.expect("`isolated` has started `unshare`");
    wait_until("the namespaces exist", DEADLINE, || {
        match std::fs::read_to_string(format!("/proc/{}/comm", owner.id())) {
            Ok(name) if name == "sleep\n" => Ok(()),
            other => Err(other),
        }
    });
    owner
}
