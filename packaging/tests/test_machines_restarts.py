"""A whole site of `keyway setup` stops and starts, under real systemd, while clients write and keys expire.

Its three groups run Redis 7.0, Redis 8 and Valkey. KEYWAY_RESTARTS is the number of restarts of each test, and
KEYWAY_CHAOS_SEED chooses the pauses.
"""

import contextlib
import json
import os
import random
import re
import threading
import time

import redis
from machines import SUBNET, Machines
from redis.backoff import NoBackoff
from redis.retry import Retry
from sites import needs_machines
from support import PATIENCE, ROOT, Case, dist, run, wait_until

HOSTS = [f"{SUBNET}{number}" for number in (1, 2, 3)]
PORTS = [6381, 6382]
RESTARTS = int(os.environ.get("KEYWAY_RESTARTS", "2"))

# Of each group. Group N has its first server on machine N, and its second one on the next machine.
PROGRAMS = ["/usr/bin/redis-server", "/opt/redis8/bin/redis-server", "/opt/valkey/bin/valkey-server"]

# The units find this before Debian's program.
WRAPPER = """#!/bin/sh
case $* in
    *'--tls-port 6381') LD_PRELOAD=/opt/synced_sizes.so exec {first} "$@" ;;
    *'--tls-port 6382') LD_PRELOAD=/opt/synced_sizes.so exec {second} "$@" ;;
esac
exec /usr/bin/redis-server "$@"
"""


class Writers:
    """One client of each proxy writes new keys, and others that expire soon."""

    def __init__(self, connect, prefix):
        self.confirmed, self.stopped = [], threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(connect(host), f"{prefix}:{host}"), daemon=True) for host in HOSTS]
        for thread in self.threads:
            thread.start()

    def write(self, connection, prefix):
        number = 0
        while not self.stopped.wait(0.02):
            number += 1
            with contextlib.suppress(OSError, redis.RedisError):
                connection.set(f"session:{prefix}:{number}", 1, px=500 + number % 40 * 500)
                connection.set(f"kept:{prefix}:{number}", 1)
                self.confirmed.append(f"kept:{prefix}:{number}")
        connection.close()

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join(PATIENCE)


@needs_machines
class Restarts(Case):
    def install(self, *options):
        self.random = random.Random(os.environ.get("KEYWAY_CHAOS_SEED", "1"))
        self.machines = Machines(self, {host: number for number, host in enumerate(HOSTS, 1)})
        self.machines.use_package(dist("*.deb"))
        for place, host in enumerate(HOSTS):
            self.machines.boot(host)
            self.machines.console(host, "systemctl mask redis-server && apt-get update && apt-get install -y redis-server")
            self.install_servers(self.machines.dir / host, place)
        self.machines.shell(f"keyway setup site {' '.join([*HOSTS, *options])} --package *.deb --run --no-confirm")
        self.wait_healed()

    def install_servers(self, root, place):
        for name in ("redis8", "valkey"):
            run("cp", "--archive", (ROOT / "target" / name).resolve(), root / "opt" / name)
        run("cc", "-shared", "-fPIC", "-o", root / "opt/synced_sizes.so", ROOT / "integration/src/power/synced_sizes.c")
        wrapper = root / "usr/local/bin/redis-server"
        wrapper.write_text(WRAPPER.format(first=PROGRAMS[place], second=PROGRAMS[place - 1]))
        wrapper.chmod(0o755)

    def connect(self, host):
        password = re.search(r"default:(\w+)@", (self.dir / "site/client.url").read_text())[1]
        tls = {"ssl": True, "ssl_ca_certs": self.dir / "site/ca.crt"}
        return redis.Redis(host, 19000, password=password, retry=Retry(NoBackoff(), 0), socket_timeout=5, **tls)

    def wait_healed(self):
        """No command of an operator helps."""

        def attempt():
            product = json.loads(self.machines.shell("keyway admin --json status"))
            assert not product["problems"], product["problems"]
            replicas = [group["servers"][1] for group in product["groups"]]
            assert all(replica["lag"] is not None and replica["addr"] in product["in_sync"] for replica in replicas), replicas
            return all(self.connect(host).mset({f"probe:{number}": 1 for number in range(20)}) for host in HOSTS)

        wait_until("the site has healed", attempt)

    def cut_files(self):
        """Each file only keeps what was synchronized. Returns the keys that some disk still has after its base."""
        keys = set()
        for server in (self.machines.dir / host / f"var/lib/private/keyway-server/{port}" for host in HOSTS for port in PORTS):
            for path in (server / "appendonlydir").iterdir():
                record = server / f"synced/{path.stat().st_ino}.size"
                synced = int(record.read_text() or 0) if record.exists() else 0
                os.truncate(path, min(synced, path.stat().st_size))
                keys.update(key.decode() for key in re.findall(rb"\r\n(kept:\S+)\r\n\$1\r\n1\r\n", path.read_bytes()))
        return keys

    def shut_down(self):
        for place, host in enumerate(self.random.sample(HOSTS, len(HOSTS))):
            if place > 0:
                time.sleep(self.random.choice([0, self.random.uniform(0, 10)]))
            self.machines.console(host, "systemctl poweroff --no-block")
        for host in HOSTS:
            self.machines.shells[host].wait(4 * PATIENCE)

    def restart(self, stop):
        """Yields the acknowledged keys that each restart has lost, and the keys that were on a disk, but are lost."""
        for number in range(RESTARTS):
            writers = Writers(self.connect, number)
            self.addCleanup(writers.stop)
            wait_until("clients write", lambda own=writers: len(own.confirmed) > 200)
            time.sleep(self.random.uniform(0, 2))
            begun = time.monotonic()
            stop()
            writers.stopped.set()
            on_disk = self.cut_files()
            writers.stop()
            for host in self.random.sample(HOSTS, len(HOSTS)):
                self.machines.switch_on(host)
                time.sleep(self.random.uniform(0, 2))
            self.wait_healed()
            lost = self.missing(writers.confirmed)
            seconds = time.monotonic() - begun
            print(f"restart {number + 1}: {len(lost)} of {len(writers.confirmed)} writes are lost; {seconds:.0f} s", flush=True)
            yield lost, self.missing([key for key in writers.confirmed if key in on_disk])

    def missing(self, keys):
        values = self.connect(HOSTS[0]).mget(keys) if keys else []
        return [key for key, value in zip(keys, values) if value is None]

    def test_an_orderly_shutdown_loses_nothing(self):
        self.install()
        for lost, _ in self.restart(self.shut_down):
            self.assertEqual(lost, [])

    def test_a_power_failure_loses_nothing_with_fsync_always(self):
        self.install("--fsync", "always")
        self.assertIn("no acknowledged write would be lost", self.machines.shell("keyway admin drill 1"))
        for lost, _ in self.restart(lambda: self.machines.cut_power(*HOSTS)):
            self.assertEqual(lost, [])

    def test_otherwise_it_only_loses_what_no_disk_had(self):
        self.install()
        self.assertIn("appendfsync everysec", self.machines.shell("keyway admin drill 1"))
        losses = 0
        for lost, lost_from_disk in self.restart(lambda: self.machines.cut_power(*HOSTS)):
            self.assertEqual(lost_from_disk, [])
            losses += len(lost)
        self.assertGreater(losses, 0)
