"""Machines with systemd: containers in a private network of loopback addresses, and an operator who reaches them with `ssh` and `scp`."""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
from pathlib import Path

from support import PATIENCE, run, wait_until

SUBNET = "127.77.0."
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
CLONE_NEWNET = 0x40000000

# The machines have no network beyond their own, so they have all packages that the manual installs.
PACKAGES = ["sudo", "procps", "redis-server", "etcd-server", "haproxy", "restic"]

# nspawn leaves a reboot to its caller, with this status.
BOOT = """for group in $GROUPS_OF_MACHINE; do echo $$ >$group/cgroup.procs; done
while "$@"; [ $? = 133 ]; do :; done"""

# A shutdown stops all processes for a moment. If nsenter were the parent, it would stop itself too, for ever, and the
# machine would wait for it to reap its child. So a shell outside the machine's process namespace is the parent.
SSH = f"""#!/bin/sh
[ "$1" != -t ] || shift
first=$(pgrep --parent "$(pgrep --parent "$(cat "$MACHINES/$1.pid")")") || exit 255
shift
exec env --ignore-environment PATH={PATH} nsenter --all --no-fork --target "$first" sh -c 'sh -c "$0"; exit' "cd /root && $*"
"""

SCP = """#!/bin/sh
[ "$1" != -rp ] || shift
exec cp -rp "$1" "$MACHINES/${2%:}/root/"
"""


def make_root(path, packages):
    """A fresh Debian with systemd."""
    options = ["--variant=minbase", "--include=" + ",".join(["systemd", "dbus", *packages]), "--quiet"]
    run("mmdebstrap", *options, "bookworm", path, timeout=1200)


def route(number, device):
    """The commands that give a namespace its address. The local table would keep all loopback addresses to itself."""
    return f"""echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
        ip link set lo up; ip link set {device} up
        ip address add {SUBNET}{number}/24 dev {device} scope global
        ip route add table local {SUBNET}0/24 dev {device} src {SUBNET}{number}"""


class Machines:
    """The thread of the test joins their network, as number 9. `hosts` has the number of each name."""

    def __init__(self, case, template, hosts):
        self.case, self.template, self.numbers, self.dir = case, template, hosts, case.dir / "machines"
        self.dir.mkdir()
        # By host: how it is started, and the shell that runs it.
        self.starts, self.shells = {}, {}
        library, outside = ctypes.CDLL(None), os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        case.addCleanup(os.close, outside)
        assert library.unshare(CLONE_NEWNET) == 0, "a private network needs root"
        case.addCleanup(library.setns, outside, CLONE_NEWNET)
        run("sh", "-ec", "ip link add switch type bridge\n" + route(9, "switch"))
        names = [f"{SUBNET}{number} {host}\n" for host, number in hosts.items() if not host.startswith(SUBNET)]
        (self.dir / "hosts").write_text("127.0.0.1 localhost\n" + "".join(names))
        for name, text in {"ssh": SSH, "scp": SCP}.items():
            (self.dir / name).write_text(text)
            (self.dir / name).chmod(0o755)

    def erase(self, host):
        """Gives a machine that is off the files of a fresh Debian."""
        number, root = self.numbers[host], self.dir / host
        shutil.rmtree(root, ignore_errors=True)
        run("cp", "--archive", self.template, root)
        # As in Debian, the machine's own name is a loopback address.
        (root / "etc/hosts").write_text((self.dir / "hosts").read_text().replace(f"{SUBNET}{number} ", "127.0.1.1 "))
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
        return lambda: self.cut_power(host)

    def switch_on(self, host):
        """Starts a machine that is off, with the files that it has."""
        run("ip", "link", "set", f"port{self.numbers[host]}", "up")
        self.shells[host] = self.starts[host]()
        (self.dir / f"{host}.pid").write_text(str(self.shells[host].pid))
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
        wait_until(f"{host} has started", lambda: self.ssh(host, "systemctl is-active multi-user.target"))

    def ssh(self, host, line):
        return self.shell(f"ssh {host} \"$1\"", line)

    def shell(self, script, *arguments):
        """Runs commands of the operator, of which none may fail."""
        variables = {"PATH": f"{self.dir}:{PATH}", "MACHINES": str(self.dir), "HOME": str(self.case.dir)}
        strict = f'mount --bind "$MACHINES/hosts" /etc/hosts\n[ ! -e site/admin.env ] || . site/admin.env\n{script}'
        # `set -e` ignores a failure before `&&`.
        guard = 'for name in ssh scp keyway; do eval "$name() { command $name \\"\\$@\\" || exit; }"; done\n'
        options = {"cwd": self.case.dir, "env": variables, "stdin": subprocess.DEVNULL, "timeout": 4 * PATIENCE}
        return run("unshare", "--mount", "bash", "-ec", guard + strict, "bash", *arguments, **options)
