"""The production page and the pages of its upkeep, word for word, under real systemd and checked load."""

import json
import os
import re
import ssl
import unittest

from machines import PACKAGES, SUBNET, Machines, make_root
from support import ROOT, Case, Writer, client, dist, run, wait_until

# The fourth machine has a name, and the others have addresses.
ONE, TWO, THREE, FOUR, FIVE, OLD, BALANCER = (f"{SUBNET}{it}" if it != 4 else "four.test" for it in (1, 2, 3, 4, 5, 9, 10))
HOSTS = {ONE: 1, TWO: 2, THREE: 3, FOUR: 4, FIVE: 5, BALANCER: 10}
SERVICES = "keyway-serve keyway-etcd keyway-server@6381 keyway-server@6382"


def commands(page, heading=""):
    """The blocks of a page below a heading, with the addresses of the test."""
    text = (ROOT / "docs/operating" / f"{page}.md").read_text()
    text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0] if heading else text
    text = text.replace("10.0.0.4", FOUR).replace("10.0.0.", SUBNET)
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


class Page(unittest.TestCase):
    def test_it_has_at_most_ten_steps(self):
        self.assertIn(len(commands("production")), range(1, 11))


@unittest.skipUnless(os.environ.get("KEYWAY_MACHINES"), "only with --machines, or without --quick")
class Upkeep(Case):
    def setUp(self):
        super().setUp()
        template = os.environ.get("KEYWAY_DEBIAN_ROOT") or self.dir / "debian"
        if not os.path.exists(template):
            make_root(template, PACKAGES)
        (self.dir / dist("*.deb").name).write_bytes(dist("*.deb").read_bytes())
        self.machines = Machines(self, template, HOSTS)
        run("dpkg-deb", "--extract", dist("*.deb"), self.dir / "package")
        (self.machines.dir / "keyway").symlink_to(self.dir / "package/usr/bin/keyway")
        self.cut_power = {host: self.machines.boot(host) for host in (ONE, TWO, THREE, BALANCER)}

    def follow(self, *blocks, page=None):
        """Runs commands. Each one that `setup` prints must be on the page."""
        script = "".join(blocks)
        output = self.machines.shell(script)
        print(f"$ {script}{output}", flush=True)
        if "files in site are written" in output:
            printed = {line for line in (self.dir / "site/steps.txt").read_text().splitlines() if line and line[0] != "#"}
            known = {*(page or script).splitlines(), ". site/admin.env", "keyway admin status"}
            self.assertEqual(printed - known, set())
        return output

    def connect(self, host=BALANCER, **options):
        password = re.search(r"default:(\w+)@", (self.dir / "site/client.url").read_text())[1]
        return client(host, password=password, ssl=True, ssl_ca_certs=self.dir / "site/ca.crt", **options)

    def wait_healthy(self, count):
        """With the listed roles, and without any warning."""

        def attempt():
            product = json.loads(self.machines.shell("keyway admin --json status"))
            assert not product["details"], product["details"]
            sizes = [len(product[name]) for name in ("groups", "proxies", "dashboards", "in_sync")]
            assert sizes == [count] * 4, sizes
            return product

        product = wait_until("the product is healthy", attempt)
        self.assertEqual({group["servers"][0]["addr"][-4:] for group in product["groups"]}, {"6381"})
        self.writer.wait_for_progress()
        return product

    def processes(self, host):
        return self.machines.ssh(host, f"systemctl show --property MainPID --value {SERVICES}").split()

    def test_the_pages_lose_no_write(self):
        self.start("old", "redis-server", "--bind", OLD, "--requirepass", "OLD-PASSWORD", "--save", "")
        old, keys = client(OLD, password="OLD-PASSWORD"), {f"old:{it}": b"%d" % it for it in range(1000)}
        wait_until("the old server answers", lambda: old.mset(keys))
        old.connection_pool.disconnect()
        steps = commands("production")
        self.follow(*steps[:4], page="".join(steps))
        wait_until("the balancer serves", lambda: self.connect().get("old:1"))
        self.writer = Writer(self, self.connect)
        self.writer.wait_for_progress()
        self.assertIn("its keys remain on", self.follow(*steps[4:]))
        self.wait_healthy(3)
        self.assertEqual((self.writer.errors, old.dbsize()), ([], 0))
        old.connection_pool.disconnect()
        for part in (self.renew, self.edit, self.back_up, self.reboot, self.lose_power, self.upgrade, self.add, self.replace):
            part()

        move, stop = commands("leave")
        self.follow(move)
        self.writer.check()
        self.follow(stop)
        keys |= {f"key:{it}": b"%d" % it for it in self.writer.confirmed}
        self.assertEqual(old.mget(keys), list(keys.values()))

    def renew(self):
        def presented():
            ports = (2379, 2380, 6381, 6382, 11080, 18080, 19000)
            script = "openssl s_client -connect {}:{} -cert site/admin.crt -key site/admin.key </dev/null 2>/dev/null"
            texts = (self.machines.shell(script.format(TWO, port) + " | openssl x509") for port in ports)
            return {ssl.PEM_cert_to_DER_cert(text) for text in texts}

        before, errors, processes = presented(), len(self.writer.errors), self.processes(TWO)
        named = self.connect(single_connection_client=True)
        named.client_setname("before")
        self.follow(*commands("certificates", "With `keyway setup`"))
        wait_until("each port presents the new certificate", lambda: len(now := presented()) == 1 and now != before)
        self.wait_healthy(3)
        self.assertEqual((named.client_getname(), len(self.writer.errors), self.processes(TWO)), ("before", errors, processes))

    def edit(self):
        """A reload applies a setting, and an installation keeps it."""
        before = self.processes(ONE)
        self.machines.ssh(ONE, "echo 'proxy_max_clients = 777' >>/etc/keyway/keyway.toml; systemctl reload keyway-serve")
        wait_until("the setting applies", lambda: self.connect(ONE, port=19000).info("clients")["maxclients"] == 777)
        self.machines.ssh(ONE, f"{ONE}/install; grep 777 /etc/keyway/keyway.toml; echo 'workers = 1' >>{ONE}/etc/keyway/keyway.toml")
        self.assertIn("were edited", self.machines.ssh(ONE, f"! {ONE}/install 2>&1"))
        for name in ("keyway.toml", "server.conf"):
            path = f"{ONE}/etc/keyway/{name}"
            refusal = self.machines.ssh(ONE, f"echo 'mistyped = 1' >>{path}; ! {ONE}/install --yes 2>&1 && sed -i /mistyped/d {path}")
            self.assertIn(f"{name} of this folder is invalid", refusal)
        self.machines.ssh(ONE, f"{ONE}/install --yes && grep 777 /etc/keyway/keyway.toml.edited")
        self.wait_healthy(3)
        self.assertEqual([old == new for old, new in zip(before, self.processes(ONE))], [False, True, True, True])

    def back_up(self):
        """The timer catches up with a night that it has missed."""
        before, stamp = self.wait_healthy(3)["last_backup"], "/var/lib/systemd/timers/stamp-keyway-backup.timer"
        self.machines.ssh(TWO, f"systemctl stop keyway-backup.timer; touch -d '2 days ago' {stamp}; systemctl start keyway-backup.timer")
        wait_until("the timer has saved the keys", lambda: self.wait_healthy(3)["last_backup"] > before)
        wait_until("the backup is complete", lambda: self.machines.ssh(TWO, "keyway admin keys check /var/lib/keyway-backups/2*"))

    def reboot(self):
        [block] = commands("machines", "Reboot a machine")
        self.machines.ssh(THREE, "systemctl stop keyway-etcd")
        wait_until("the member is missed", lambda: "majority of the members" in self.machines.shell("keyway admin status"))
        self.assertIn("do not stop", self.machines.shell(f"! command {block.splitlines()[0]} 2>&1"))
        self.machines.ssh(THREE, "systemctl start keyway-etcd")
        self.wait_healthy(3)
        self.follow(block)
        self.wait_healthy(3)
        # Without `maintenance`, the units hand over.
        before = self.processes(ONE)
        self.machines.ssh(ONE, "systemctl reboot")
        wait_until("the machine is back", lambda: "0" not in (now := self.processes(ONE)) and now != before)
        self.follow(block.splitlines()[-1] + "\n")
        self.assertEqual(self.wait_healthy(3)["failovers"], [])

    def lose_power(self):
        """All servers end at once. One primary returns empty, and the servers run for long without a dashboard."""
        self.writer.wait_for_progress()
        for unit, action in (("keyway-serve", "stop"), ("'keyway-server@*'", "kill --signal=STOP")):
            for host in (ONE, TWO, THREE):
                self.machines.ssh(host, f"systemctl {action} {unit}")
        self.machines.ssh(ONE, "rm -r /var/lib/keyway-server/6381/*")
        for host in (ONE, TWO, THREE):
            self.machines.ssh(host, "systemctl kill --signal=KILL 'keyway-server@*'")
        password = re.search(r'server_password = "(\w+)"', (self.dir / "site/admin.toml").read_text())[1]
        files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "admin.crt", "ssl_keyfile": "admin.key"}
        replica = client(TWO, port=6382, password=password, ssl=True, **{key: self.dir / "site" / it for key, it in files.items()})
        wait_until("it has had the time to copy its primary", lambda: replica.info()["uptime_in_seconds"] > 8)
        self.assertGreater(replica.dbsize(), 0)
        replica.connection_pool.disconnect()
        for host in (ONE, TWO, THREE):
            self.machines.ssh(host, "systemctl start keyway-serve")
        # The intact file of the replica beats the lost one.
        self.writer.wait_for_progress()
        self.follow(commands("machines", "Reboot a machine")[0].splitlines()[-1] + "\n")

    def upgrade(self):
        failovers, errors = self.wait_healthy(3)["failovers"], len(self.writer.errors)
        self.follow(*commands("restart-server", "Upgrade the servers"))
        self.assertEqual((self.wait_healthy(3)["failovers"], self.writer.errors[errors:]), (failovers, []))

    def add(self):
        self.machines.boot(FOUR)
        self.follow(*commands("machines", "Add a machine"))
        self.wait_healthy(4)

    def replace(self):
        self.machines.boot(FIVE)
        before = len(self.wait_healthy(4)["failovers"])
        self.cut_power[THREE]()
        self.writer.wait_for_progress()
        self.follow(*commands("machines", "Replace a machine"))
        self.assertEqual(len(self.wait_healthy(4)["failovers"]), before + 1)
