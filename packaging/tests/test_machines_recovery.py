"""A site of `keyway setup` is erased, and returns from its copy in S3 by the commands of the manual, while workers reconnect."""

import random
import threading

import redis
from machines import SUBNET
from sites import SiteCase, needs_machines
from support import PATIENCE, run, tool, wait_until

HOSTS = [f"{SUBNET}{number}" for number in (1, 2, 3)]
STORAGE, BALANCER = f"{SUBNET}9", f"{SUBNET}10"
ACCESS = {"AWS_ACCESS_KEY_ID": "keyway", "AWS_SECRET_ACCESS_KEY": "only-for-this-test"}
RESTIC = {"RESTIC_REPOSITORY": f"s3:http://{STORAGE}:8333/backups", "RESTIC_PASSWORD": "secret", **ACCESS}
QUEUES = [f"queue:{number}" for number in range(12)]


class Worker:
    """Adds a job to each queue in turn, with the defaults of redis-py. A queue that it creates too early would lack its saved jobs."""

    def __init__(self, case, connection):
        self.connection, self.confirmed, self.failures = connection, 0, 0
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()
        case.addCleanup(self.stop)

    def work(self):
        while not self.stopped.wait(0.005):
            try:
                self.connection.rpush(QUEUES[(self.confirmed + self.failures) % len(QUEUES)], "new")
                self.confirmed += 1
            except (redis.ConnectionError, redis.TimeoutError):
                # Like the workers of job queues, it ends at any other error.
                self.failures += 1

    def stop(self):
        self.stopped.set()
        self.thread.join(PATIENCE)


@needs_machines
class Recovery(SiteCase):
    def setUp(self):
        super().setUp()
        (self.machines.dir / "restic").symlink_to(tool("restic"))
        self.start_storage()

    def start_storage(self):
        (self.dir / "storage").mkdir()
        options = ["-s3", f"-ip={STORAGE}", f"-ip.bind={STORAGE}", "-dir=storage", "-master.volumeSizeLimitMB=256", "-master.telemetry=false"]
        self.start("storage", tool("weed", "seaweedfs"), "server", *options, env=ACCESS)
        (self.dir / "restic.env").write_text("".join(f"{name}={value}\n" for name, value in RESTIC.items()))
        wait_until("the storage has started", lambda: run(tool("restic"), "init", "--no-cache", env=RESTIC))

    def connect(self):
        return redis.Redis(BALANCER, password=self.url.password, ssl=True, ssl_ca_certs=self.site / "ca.crt")

    def fill(self):
        """About 200 MB, of which most expires in some hours."""
        generator, pipeline = random.Random(1), self.connect().pipeline(transaction=False)
        for number in range(20_000):
            pipeline.set(f"session:{number}", generator.randbytes(5000), ex=7200 + number)
        for number in range(10):
            pipeline.set(f"file:{number}", generator.randbytes(8 << 20))
            pipeline.hset(f"index:{number}", mapping={field: generator.randbytes(100) for field in range(20_000)})
        for queue in QUEUES:
            pipeline.rpush(queue, "first", "second")
        pipeline.execute()

    def contents(self):
        """The value and the deadline of each key but the queues."""
        connection = self.connect()
        names = sorted(name for name in connection.scan_iter(count=1000) if not name.startswith(b"queue:"))
        pipeline = connection.pipeline(transaction=False)
        for name in names:
            read = pipeline.hgetall if name.startswith(b"index:") else pipeline.get
            read(name).pexpiretime(name)
        return names, pipeline.execute()

    def erase(self):
        self.machines.cut_power(*HOSTS)
        for host in HOSTS:
            self.machines.erase(host)
            self.machines.switch_on(host)
        for host in HOSTS:
            self.machines.wait_started(host)

    def test_an_erased_site_returns_from_its_copy(self):
        fetch, install, create, load = self.commands("key-backups", "Recover from the loss of all machines")
        options = f"--memory 1gb --balancer {BALANCER} --restic restic.env --package *.deb --run --no-confirm"
        self.machines.shell(f"keyway setup site {' '.join(HOSTS)} {options}")
        self.give_secrets_to_applications()
        wait_until("the balancer serves", lambda: self.connect().ping())
        self.fill()
        reference = self.contents()
        self.console(1, "systemctl start keyway-backup")
        backups = self.status()["backups"]
        self.assertTrue(backups["last"]["is_copied"] and backups["proven_restore"], backups)

        self.erase()
        workers = [Worker(self, self.connect()) for _ in range(4)]
        for block in (fetch, install, create, load):
            print(f"$ {block}{self.machines.shell(block)}", flush=True)
        wait_until("each worker continues", lambda: all(worker.confirmed > len(QUEUES) for worker in workers))
        for worker in workers:
            worker.stop()
            self.assertGreater(worker.failures, 0)

        self.assertTrue(self.contents() == reference, "the keys differ")
        queues = [self.connect().lrange(queue, 0, -1) for queue in QUEUES]
        self.assertEqual([jobs[:2] for jobs in queues], [[b"first", b"second"]] * len(QUEUES))
        self.assertEqual(sum(len(jobs) - 2 for jobs in queues), sum(worker.confirmed for worker in workers))
