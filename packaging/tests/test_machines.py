"""The production page and the pages of its upkeep, word for word, over SSH, under real systemd and checked load."""

import json
import os
import re
import unittest

import debian
import redis
from machines import SUBNET, SUBNET6
from sites import SiteCase, blocks, bracketed, needs_machines
from support import ROOT, client, dist, release_only, run, wait_until

SERVICES = "keyway-serve keyway-etcd keyway-server@6381 keyway-server@6382"
OLD = f"{SUBNET}9"


class Pages(unittest.TestCase):
    def test_production_has_at_most_eight_lines(self):
        self.assertIn(len("".join(blocks("production")).splitlines()), range(1, 9))

    def test_each_task_of_the_upkeep_is_one_command(self):
        for block in blocks("machines"):
            self.assertRegex(block, r"\Akeyway setup [^\n;&|]*--run\n\Z")


class Tasks(SiteCase):
    """Each method but the first ones is a task of the upkeep, with the check of its effect."""

    def create(self, options):
        line = self.commands("production")[0].splitlines()[0]
        self.run_task(re.sub(r"--existing \S+", options, line))
        self.start_load()

    def processes(self, number):
        return self.console(number, f"systemctl show --property MainPID --value {SERVICES}").split()

    def secret(self, name):
        return re.search(rf'^{name} = "(.*)"', (self.site / "site.toml").read_text(), re.MULTILINE)[1]

    def reboot(self):
        def kernel_start():
            return self.console(2, "systemctl show --property UserspaceTimestampMonotonic")

        before, failovers = kernel_start(), self.status()["failovers"]
        output = self.upkeep("Reboot a machine")
        self.assertNotEqual(kernel_start(), before)
        self.assertNotIn("masterauth", output)
        self.assertEqual(self.status()["failovers"], failovers)

    def restart(self):
        before, failovers = self.processes(3), self.status()["failovers"]
        self.upkeep("Restart all machines")
        self.assertEqual(set(before) & set(self.processes(3)), set())
        self.assertEqual(self.status()["failovers"], failovers)

    def upgrade(self):
        for number in (1, 2, 3):
            debian.offer_updates(self.machines.dir / self.host(number))
        failovers, errors = self.status()["failovers"], len(self.writer.errors)
        self.upkeep("Upgrade the servers and etcd")
        self.assertIn("Version: 3.5.", self.console(3, f"/proc/{self.processes(3)[1]}/exe --version"))
        self.assertEqual((self.status()["failovers"], self.writer.errors[errors:]), (failovers, []))

    def presented_certificates(self):
        script = "openssl s_client -connect {}:{} -cert site/admin.crt -key site/admin.key </dev/null 2>/dev/null | openssl x509"
        ports = [2379, 2380, 6381, 6382, 11080, 18080, *([19000] if self.url.scheme == "rediss" else [])]
        return {self.machines.shell(script.format(bracketed(self.host(2)), port)) for port in ports}

    def renew(self):
        before, errors, processes = self.presented_certificates(), len(self.writer.errors), self.processes(2)
        named = self.connect(single_connection_client=True)
        named.client_setname("before")
        self.upkeep("Renew the certificates")
        wait_until("each port presents the new certificate", lambda: len(now := self.presented_certificates()) == 1 and now != before)
        self.assertEqual((named.client_getname(), len(self.writer.errors), self.processes(2)), ("before", errors, processes))

    def is_accepted(self, folder):
        """For the secrets in a folder: whether a server, etcd and the page of the second machine accept them."""
        host, tls = bracketed(self.host(2)), f"--cacert site/ca.crt --cert {folder}/admin.crt --key {folder}/admin.key"
        own_tls = tls.replace(folder, "site")
        settings = (self.dir / folder / "admin.toml").read_text()
        server, admin = (re.search(rf'{name}_password = "(.*)"', settings)[1] for name in ("server", "admin"))
        checks = [
            f"REDISCLI_AUTH={server} redis-cli -h {self.host(2)} -p 6382 --tls {own_tls} ping | grep PONG",
            f"redis-cli -h {self.host(2)} -p 6382 --tls {tls} ping | grep NOAUTH",
            f"curl --fail {tls} https://{host}:2379/health",
            f"curl --fail {own_tls} --user admin:{admin} https://{host}:18080/api/keyway/product",
        ]
        return [self.machines.shell(f"{check} >/dev/null 2>&1 && echo yes || true") == "yes\n" for check in checks]

    def rotate(self):
        announce, finish = self.commands("machines", "Change passwords and keys")
        run("cp", "--archive", "--no-target-directory", self.site, self.dir / "before")
        old_url, failovers = self.url, self.status()["failovers"]
        self.assertIn("--continue", self.run_task(announce))
        self.assertNotIn("$ ", self.attempt(announce)[1])
        # A server that starts now must accept both passwords, too.
        self.machines.shell(f"keyway admin maintenance {self.host(2)}; site/on_machine {self.host(2)} restart servers")
        self.machines.shell("keyway admin apply site/groups.toml --yes --primaries --wait")
        self.give_secrets_to_applications()
        self.assertNotEqual(self.url.password, old_url.password)
        self.assertTrue(self.connect().ping() and self.connect(url=old_url).ping())
        self.assertEqual(self.is_accepted("before"), [True] * 4)
        self.scrape()

        self.run_task(finish)
        self.assertEqual((self.is_accepted("site"), self.is_accepted("before")), ([True] * 4, [False] * 4))
        self.assertRaises(redis.AuthenticationError, self.connect(url=old_url).ping)
        self.assertEqual(self.status()["failovers"], failovers)

    def scrape(self):
        run("promtool", "check", "config", self.site / "prometheus.yml")
        text = (self.site / "prometheus.yml").read_text()
        [token] = set(re.findall(r'credentials: "(.*)"', text))
        targets = [target for found in re.findall(r"targets: (.*)", text) for target in json.loads(found)]
        script = "".join(f"curl --fail --cacert site/ca.crt --oauth2-bearer {token} https://{target}/metrics\n" for target in targets)
        metrics = self.machines.shell(script)
        self.assertIn("keyway_product_server_up{", metrics)
        self.assertEqual(metrics.count("\nkeyway_build_info{"), len(targets))

    def members(self):
        return {line.split(", ")[2].strip("[]") for line in self.machines.shell("etcdctl member list").splitlines()}

    def add(self):
        self.boot(4)
        debian.offer_updates(self.machines.dir / self.host(4))
        run("cp", "--archive", self.site, self.dir / "outdated")
        self.upkeep("Add a machine")
        refusal = self.machines.shell(f"! outdated/on_machine {self.host(1)} install 2>&1")
        self.assertIn("another copy of the directory", refusal)

    def add_balancer(self):
        self.boot(11)
        self.upkeep("Add a load balancer")
        wait_until("both balancers serve", lambda: self.connect(10).ping() and self.connect(11).ping())

    def replace(self):
        self.boot(5)
        debian.offer_updates(self.machines.dir / self.host(5))
        self.upkeep("Replace a machine")
        self.assertEqual(self.members(), {self.host(number) for number in (1, 2, 5)})

    def remove(self):
        self.upkeep("Remove a machine")
        self.assertEqual(self.members(), {self.host(number) for number in (1, 5, 4)})

    def lose(self, number):
        self.machines.cut_power(self.host(number))
        self.writer.wait_for_progress()

    def check_erased(self, number):
        self.assertEqual(self.console(number, "pgrep -l 'keyway|etcd|-server' || true"), "")
        self.assertEqual(self.find_secrets(number, "/etc /var/lib"), "")

    def find_secrets(self, number, folders):
        patterns = f"-e {self.secret('server_password')} -e {self.secret('admin_password')} -e 'BEGIN PRIVATE KEY'"
        return self.console(number, f"grep -rlF {patterns} {folders} || true")

    def check_machines(self, *numbers):
        for number in numbers:
            self.assertEqual(json.loads(self.console(number, "keyway admin --json status"))["problems"], [])
            self.assertEqual(self.find_secrets(number, "/home /root /tmp /var/log"), "")
            self.assertNotIn("wrong user or password", self.console(number, "journalctl --unit keyway-serve --lines 20"))

    def run_all(self, count, *tasks):
        for task in tasks:
            task()
            count += {self.add: 1, self.remove: -1}.get(task, 0)
            self.wait_healthy(count)


@needs_machines
class Addresses(Tasks):
    def test_the_pages_lose_no_write(self):
        self.start("old", "redis-server", "--bind", OLD, "--requirepass", "OLD-PASSWORD", "--save", "")
        old, keys = client(OLD, password="OLD-PASSWORD"), {f"old:{number}": b"%d" % number for number in range(1000)}
        wait_until("the old server answers", lambda: old.mset(keys))
        old.connection_pool.disconnect()
        create, readiness, move, check = self.commands("production")
        self.assertIn("Switch all applications", self.run_task(create))
        self.assertEqual([group["servers"][0]["addr"] for group in self.status()["groups"]], [f"{OLD}:6379"])
        self.start_load()
        self.machines.shell(readiness)
        self.run_task(move)
        self.assertIn("its keys remain on", self.machines.shell(check))
        self.assertEqual(len(self.wait_healthy(3)["in_sync"]), 3)
        self.assertEqual((self.writer.errors, old.dbsize()), ([], 0))
        old.connection_pool.disconnect()
        self.check_machines(1, 2, 3)

        self.run_all(3, self.renew, self.add_balancer, self.edit, self.back_up, self.refuse, self.reboot, self.reboot_plainly, self.lose_power)
        self.run_all(3, self.restart, self.upgrade, self.rotate, self.add)
        self.lose(3)
        self.run_all(4, self.replace, self.remove)
        self.check_erased(2)
        self.check_machines(1, 4, 5)

        move, stop = self.commands("leave")
        self.machines.shell(move.replace("--run", "--run --no-confirm"))
        self.check_load()
        self.machines.shell(stop)
        keys |= {f"key:{number}": b"%d" % number for number in self.writer.confirmed}
        self.assertEqual(old.mget(keys), list(keys.values()))

    def edit(self):
        """An installation applies the edits of a folder, and keeps those on a machine."""
        before, install = self.processes(1), f"site/on_machine {self.host(1)} install"
        folder = self.site / self.host(1) / "etc/keyway"
        self.console(1, "echo 'proxy_max_clients = 777' >>/etc/keyway/keyway.toml; systemctl reload keyway-serve")
        wait_until("the setting applies", lambda: self.connect(1, port=19000).info("clients")["maxclients"] == 777)
        self.upkeep("Change a setting")
        self.console(1, "grep 777 /etc/keyway/keyway.toml")
        for number in (1, 2, 3):
            with (self.site / self.host(number) / "etc/keyway/keyway.toml").open("a") as settings:
                settings.write("workers = 1\n")
        self.assertIn("were edited", self.machines.shell(f"! {install} 2>&1"))
        for name in ("keyway.toml", "server.conf"):
            valid = (folder / name).read_text()
            (folder / name).write_text(valid + "mistyped = 1\n")
            self.assertIn(f"{name} of this folder is invalid", self.machines.shell(f"! {install} --yes 2>&1"))
            (folder / name).write_text(valid)
        self.machines.shell(f"{install} --yes")
        self.console(1, "grep 777 /etc/keyway/keyway.toml.edited")
        self.assertEqual([old == new for old, new in zip(before, self.processes(1))], [False, True, True, True])

    def back_up(self):
        """The timer catches up with a night that it has missed."""
        before, stamp = self.status()["last_backup"], "/var/lib/systemd/timers/stamp-keyway-backup.timer"
        self.console(2, f"systemctl stop keyway-backup.timer; touch -d '2 days ago' {stamp}; systemctl start keyway-backup.timer")
        wait_until("the timer has saved the keys", lambda: self.status()["last_backup"] > before)
        wait_until("the backup is complete", lambda: self.console(2, "keyway admin keys check /var/lib/keyway-backups/2*"))

    def refuse(self):
        """No machine may stop while the member of etcd on another one is missing."""
        self.console(3, "systemctl stop keyway-etcd")
        wait_until("the member is missed", lambda: "majority of the members" in self.machines.shell("keyway admin status"))
        self.assertIn("do not stop", self.machines.shell(f"! command keyway admin maintenance {self.host(2)} 2>&1"))
        self.assertIn("is not healthy", self.machines.shell(f"! command keyway admin health --except {self.host(2)} 2>&1"))
        self.machines.shell(f"keyway admin health --except {self.host(3)}")
        self.console(3, "systemctl start keyway-etcd")

    def return_to_primaries(self):
        self.machines.shell("keyway admin apply site/groups.toml --yes --primaries --wait")

    def reboot_plainly(self):
        """Without `maintenance`, the units hand over."""
        before = self.processes(1)
        self.console(1, "systemctl reboot")
        wait_until("the machine is back", lambda: "0" not in (now := self.processes(1)) and now != before)
        self.return_to_primaries()
        self.assertEqual(self.status()["failovers"], [])

    def lose_power(self):
        """All servers end at once. One primary returns empty, and the servers run for long without a dashboard."""
        for unit, action in (("keyway-serve", "stop"), ("'keyway-server@*'", "kill --signal=STOP")):
            for number in (1, 2, 3):
                self.console(number, f"systemctl {action} {unit}")
        self.console(1, "rm -r /var/lib/keyway-server/6381/*")
        for number in (1, 2, 3):
            self.console(number, "systemctl kill --signal=KILL 'keyway-server@*'")
        files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "admin.crt", "ssl_keyfile": "admin.key"}
        paths = {option: self.site / name for option, name in files.items()}
        replica = client(self.host(2), port=6382, password=self.secret("server_password"), ssl=True, **paths)
        wait_until("it has had the time to copy its primary", lambda: replica.info()["uptime_in_seconds"] > 8)
        self.assertGreater(replica.dbsize(), 0)
        replica.connection_pool.disconnect()
        for number in (1, 2, 3):
            self.console(number, "systemctl start keyway-serve")
        # The intact file of the replica beats the lost one.
        self.writer.wait_for_progress()
        self.return_to_primaries()


@needs_machines
class Names(Tasks):
    # They all show the hardware addresses of their host.
    allowed_warnings = ("equal_tokens",)

    @staticmethod
    def host(number):
        return f"machine-{number}.test"

    def test_plain_clients_and_two_replicas(self):
        self.create("--replicas 2 --client-password 'p@ss/word' --no-client-tls")
        self.assertTrue(client(f"{SUBNET}10", password="p@ss/word").ping())
        self.run_all(3, self.renew, self.reboot, self.restart, self.upgrade, self.rotate, self.add)
        # The name goes with the machine. Everything else must still start.
        self.lose(3)
        self.machines.forget_name(self.host(3))
        self.console(10, "systemctl restart haproxy")
        self.console(4, "systemctl restart keyway-serve")
        self.writer.wait_for_progress()
        self.run_all(4, self.replace, self.remove)
        self.check_machines(1, 4, 5)
        self.check_load()


@needs_machines
class Ipv6(Tasks):
    @staticmethod
    def host(number):
        return f"{SUBNET6}{number}"

    def test_valkey(self):
        """The replaced machine still runs, and the removed one is lost."""
        self.create("--server valkey")
        self.assertIn("valkey-server", self.console(1, "pgrep -l server"))
        self.run_all(3, self.renew, self.reboot, self.restart, self.upgrade, self.rotate, self.add, self.replace)
        self.check_erased(3)
        self.lose(2)
        self.run_all(4, self.remove)
        self.check_machines(1, 4, 5)
        self.check_load()


@needs_machines
class Cache(Tasks):
    def test_it_keeps_its_keys_in_planned_changes(self):
        self.create("--cache")
        second = f"keyway setup second {' '.join(self.host(number) for number in (1, 2, 3))} --run"
        self.assertIn("belongs to another site", self.attempt(second)[1])
        self.assertIn("serves another site", self.machines.shell(f"! second/on_machine {self.host(10)} balancer 2>&1"))
        self.reboot()
        self.run_task("keyway setup site --memory 2gb --run")
        run("cp", "--archive", self.site, self.dir / "outdated")
        self.run_task("keyway setup site --rotate=servers --run")
        for task in ("install", "leave", "erase"):
            self.assertIn("another copy of the directory", self.machines.shell(f"! outdated/on_machine {self.host(1)} {task} 2>&1"))
        self.assertEqual(self.wait_healthy(3)["groups"][0]["servers"][0]["memory_max"], 2 << 30)
        self.check_load()
        # The machine is installed anew.
        self.start_load()
        self.machines.shell(f"keyway admin maintenance {self.host(3)}")
        self.lose(3)
        self.machines.erase(self.host(3))
        self.machines.switch_on(self.host(3))
        self.machines.wait_started(self.host(3))
        self.run_task(f"keyway setup site {self.host(3)} --replace {self.host(3)} --run")
        self.wait_healthy(3)
        self.check_load()


def earlier_package():
    """Builds 0.4.0 from the history, once. Its own release build needs LLVM tools that match the compiler."""
    folder = ROOT / "target/release-0.4.0"
    package = folder / "dist/keyway_0.4.0_amd64.deb"
    if not package.exists():
        source = folder / "source"
        if not source.exists():
            run("git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, source)
        run("git", "checkout", "--quiet", "0cb9255e", cwd=source)
        variables = os.environ | {"CARGO_TARGET_DIR": str(source / "target")}
        run("cargo", "build", "--profile", "fast", "--locked", "--package", "keyway", cwd=source, env=variables, timeout=3600)
        options = ["--binary", source / "target/fast/keyway", "--output", package.parent]
        run(source / "packaging/build", *options, "deb", env=variables, timeout=3600)
    return package


@needs_machines
@release_only
class Earlier(Tasks):
    def setUp(self):
        # The machines have no network.
        self.package = earlier_package()
        super().setUp()

    def create_as_earlier_manual(self):
        self.machines.use_package(self.package)
        hosts = [self.host(number) for number in (1, 2, 3)]
        self.machines.shell(f"keyway setup site {' '.join(hosts)} --balancer {self.host(10)}")
        for host in hosts:
            with (self.site / host / "etc/keyway/keyway.toml").open("a") as settings:
                settings.write("proxy_max_clients = 777\n")
            install = f"sudo apt-get update && sudo apt install -y ./{self.package.name} redis-server etcd-server"
            self.machines.shell(f"scp {self.package.name} {host}: && ssh {host} '{install} && sudo systemctl disable --now redis-server etcd'")
        self.console(10, "apt-get update && apt install -y haproxy")
        self.machines.shell((self.site / "steps.txt").read_text())
        self.console(2, "echo 'hz 17' >>/etc/keyway/server.conf")

    def test_one_command_upgrades_a_site_with_its_edits_and_it_can_return(self):
        self.create_as_earlier_manual()
        self.start_load()
        self.machines.use_package(dist("*.deb"))
        self.assertIn("has the secrets of an earlier installation", self.upkeep("Upgrade Keyway"))
        version = dist("*.deb").name.split("_")[1]
        self.assertEqual(set(self.wait_healthy(3)["dashboard_versions"].values()), {version})
        self.console(10, "grep srvtcpka /etc/haproxy/haproxy.cfg")
        self.run_all(3, self.restart)
        self.assertEqual(self.connect(3, port=19000).info("clients")["maxclients"], 777)
        self.console(2, "grep 'hz 17' /etc/keyway/server.conf && grep appendonlydir /etc/systemd/system/keyway-server@.service")
        self.roll_back()
        self.check_load()

    def roll_back(self):
        """The earlier version serves what the later one has stored, and survives the loss of a machine."""
        self.machines.shell(*self.commands("upgrade", "Return a site to 0.4.0"))
        self.machines.use_package(self.package)
        product = self.wait_healthy(3)
        self.assertEqual((set(product["dashboard_versions"].values()), product["durability"]), ({"0.4.0"}, "on"))
        self.console(2, "! grep appendonlydir /etc/systemd/system/keyway-server@.service")
        self.lose(2)
        self.machines.switch_on(self.host(2))
        self.machines.wait_started(self.host(2))
        self.machines.shell("keyway admin apply site/groups.toml --yes --primaries --wait")
        self.wait_healthy(3)
