"""Machines with systemd: containers in a private network, and an operator who reaches them with `ssh`."""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
from pathlib import Path

import debian
from support import PATIENCE, run, wait_until

SUBNET = "127.77.0."
SUBNET6 = "fd77::"
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
CLONE_NEWNET = 0x40000000

# nspawn leaves a reboot to its caller, with this status.
BOOT = """for group in $GROUPS_OF_MACHINE; do echo $$ >$group/cgroup.procs; done
while "$@"; [ $? = 133 ]; do :; done"""

# A shutdown stops all processes for a moment. If nsenter were the parent, it would stop itself too, for ever, and the
# machine would wait for it to reap its child. So a shell outside the machine's process namespace is the parent.
CONSOLE = f"""first=$(pgrep --parent "$(pgrep --parent "$0")") || exit
exec env --ignore-environment PATH={PATH} nsenter --all --no-fork --target "$first" sh -c 'sh -c "$0"; exit' "cd /root && $1"
"""

SSH_SETTINGS = """User keeper
IdentityFile {dir}/key
BatchMode yes
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel error
"""

# The operator's user on each machine.
USER = """useradd --create-home --password '*' keeper
mkdir /home/keeper/.ssh
cat >/home/keeper/.ssh/authorized_keys
echo 'keeper ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/keeper"""


def route(number, device):
    """The commands that give a namespace its addresses. The local table would keep all loopback addresses to itself.

    As with temporary addresses, connections with IPv6 come from another address than the one that the site knows.
    """
    return f"""echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
        ip link set lo up; ip link set {device} up
        ip address add {SUBNET}{number}/24 dev {device} scope global
        ip route add table local {SUBNET}0/24 dev {device} src {SUBNET}{number}
        ip address add {SUBNET6}{number}/64 dev {device} nodad preferred_lft 0
        ip address add {SUBNET6}1:{number}/64 dev {device} nodad"""


class Machines:
    """The thread of the test joins their network, as number 9. `hosts` has the number of each name."""

    def __init__(self, case, hosts):
        self.case, self.template, self.numbers, self.dir = case, debian.template(case), hosts, case.dir / "machines"
        self.dir.mkdir()
        # By host: how it is started, and the shell that runs it.
        self.starts, self.shells = {}, {}
        library, outside = ctypes.CDLL(None), os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        case.addCleanup(os.close, outside)
        assert library.unshare(CLONE_NEWNET) == 0, "a private network needs root"
        case.addCleanup(library.setns, outside, CLONE_NEWNET)
        run("sh", "-ec", "ip link add switch type bridge\n" + route(9, "switch"))
        self.names = {host: number for host, number in hosts.items() if not host.startswith((SUBNET, SUBNET6))}
        self.write_names()
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.dir / "key")
        (self.dir / "ssh_config").write_text(SSH_SETTINGS.format(dir=self.dir))
        for name in ("ssh", "scp"):
            (self.dir / name).write_text(f'#!/bin/sh\nexec /usr/bin/{name} -F {self.dir}/ssh_config "$@"\n')
            (self.dir / name).chmod(0o755)

    def write_names(self):
        """As in Debian, a machine's own name is a loopback address."""

        def hosts_file(own):
            lines = [f"{'127.0.1.1' if host == own else SUBNET + str(number)} {host}\n" for host, number in self.names.items()]
            return "127.0.0.1 localhost\n" + "".join(lines)

        (self.dir / "hosts").write_text(hosts_file(None))
        for host in self.numbers:
            if (self.dir / host).exists():
                (self.dir / host / "etc/hosts").write_text(hosts_file(host))

    def forget_name(self, host):
        del self.names[host]
        self.write_names()

    def use_package(self, package):
        """The operator has this package, and its program."""
        shutil.copy(package, self.case.dir)
        shutil.rmtree(self.dir / "package", ignore_errors=True)
        run("dpkg-deb", "--extract", package, self.dir / "package")
        (self.dir / "keyway").unlink(missing_ok=True)
        (self.dir / "keyway").symlink_to(self.dir / "package/usr/bin/keyway")

    def erase(self, host):
        """Gives a machine that is off the files of a fresh Debian."""
        root = self.dir / host
        shutil.rmtree(root, ignore_errors=True)
        run("cp", "--archive", self.template, root)
        self.write_names()
        run("chroot", root, "sh", "-ec", USER, input=(self.dir / "key.pub").read_text())
        (root / "etc/machine-id").write_text("")
        (root / "etc/hostname").write_text("localhost\n")

    def boot(self, host):
        number, root = self.numbers[host], self.dir / host
        self.erase(host)
        owner = self.case.start("network", "unshare", "--net", "sleep", "infinity")
        network = Path(f"/proc/{owner.pid}/ns/net")
        wait_until("the namespace exists", lambda: network.readlink() != Path("/proc/thread-self/ns/net").readlink())
        run("ip", "link", "add", f"port{number}", "master", "switch", "up", "type", "veth", "peer", "eth0", "netns", str(owner.pid))
        run("nsenter", f"--net={network}", "sh", "-ec", route(number, "eth0"))
        options = ["--boot", "--register=no", "--keep-unit", "--resolv-conf=off", "--console=passive", f"--machine=keyway-{os.getpid()}-{number}"]
        command = ["systemd-nspawn", "--directory", root, *options, f"--network-namespace-path={network}"]
        variables = {"PATH": PATH, "GROUPS_OF_MACHINE": " ".join(map(str, self.control_groups(number)))}
        self.starts[host] = lambda: self.case.start(f"console of {host}", "sh", "-c", BOOT, "sh", *command, env=variables)
        self.switch_on(host)
        self.case.addCleanup(self.keep_journal, host)
        self.wait_started(host)

    def switch_on(self, host):
        """Starts a machine that is off, with the files that it has."""
        run("ip", "link", "set", f"port{self.numbers[host]}", "up")
        self.shells[host] = self.starts[host]()
        self.case.addCleanup(self.cut_power, host)

    def control_groups(self, number):
        """Each systemd needs its own."""
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        roots = [Path(it[1]) for it in mounts if it[2] == "cgroup2" or "name=systemd" in it[3]]
        groups = [root / f"keyway-{os.getpid()}-{number}" for root in roots]
        for group in groups:
            group.mkdir()
            self.case.addCleanup(wait_until, "the group is empty", lambda it=group: run("find", it, "-type", "d", "-delete") == "")
        return groups

    def cut_power(self, *hosts):
        """All processes of these machines end at the same time."""
        inits = []
        for host in hosts:
            if self.shells[host].poll() is None:
                with contextlib.suppress(AssertionError):
                    container = run("pgrep", "--parent", str(self.shells[host].pid)).strip()
                    inits.append(int(run("pgrep", "--parent", container)))
        # Without its link, no connection is closed.
        commands = "".join(f"link set port{self.numbers[host]} down\n" for host in hosts)
        run("ip", "-batch", "-", input=commands)
        for init in inits:
            os.kill(init, signal.SIGKILL)
        for host in hosts:
            self.shells[host].wait(PATIENCE)

    def keep_journal(self, host):
        """A failure shows it."""
        self.case.start(f"journal of {host}", "journalctl", "--directory", self.dir / host / "var/log/journal", "--output=short").wait()

    def wait_started(self, host):
        wait_until(f"{host} has started", lambda: self.console(host, "systemctl is-active multi-user.target"))

    def console(self, host, line):
        """Runs a command as root, without the network."""
        return run("sh", "-c", CONSOLE, str(self.shells[host].pid), line, stdin=subprocess.DEVNULL, timeout=4 * PATIENCE)

    def operator(self, script):
        """The arguments and options of a process that runs commands of the operator, of which none may fail."""
        variables = {"PATH": f"{self.dir}:{PATH}", "HOME": str(self.case.dir)}
        # `set -e` ignores a failure before `&&`.
        guard = 'for name in ssh scp keyway; do eval "$name() { command $name \\"\\$@\\" || exit; }"; done'
        start = f"mount --bind {self.dir}/hosts /etc/hosts\n[ ! -e site/admin.env ] || . site/admin.env"
        return ["unshare", "--mount", "bash", "-ec", f"{guard}\n{start}\n{script}"], {"cwd": self.case.dir, "env": variables}

    def shell(self, script):
        command, options = self.operator(script)
        return run(*command, stdin=subprocess.DEVNULL, timeout=4 * PATIENCE, **options)
