"""What the tests of the packages have in common: their files, servers, and clients that notice lost writes."""

import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

ROOT = Path(__file__).resolve().parents[2]
DIST = Path(os.environ["KEYWAY_DIST"])
PATIENCE = 90

release_only = unittest.skipUnless(os.environ.get("KEYWAY_RELEASE_CHECK"), "only without --quick")


def dist(pattern):
    [path] = DIST.glob(pattern)
    return path


def tool(name, package=None):
    return ROOT / "target" / (package or name) / "bin" / name


def run(*command, timeout=PATIENCE, **options):
    """Returns what a command prints, which must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, **options)
    assert done.returncode == 0, f"{command}: status {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def wait_until(what, attempt):
    """Returns the first result that is true."""
    deadline, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < deadline:
        try:
            if last := attempt():
                return last
        except (AssertionError, OSError, redis.RedisError) as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"timed out: {what}: {last}")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def client(host="127.0.0.1", socket_timeout=None, **options):
    """A client that repeats nothing, sends no keepalive probes, and has no time limit unless it gets one."""
    return redis.Redis(host, retry=Retry(NoBackoff(), 0), socket_timeout=socket_timeout, socket_keepalive=False, **options)


class Writer:
    """Writes new keys until it is checked. `connect` returns a client."""

    def __init__(self, case, connect):
        self.connect, self.confirmed, self.errors = connect, [], []
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()
        case.addCleanup(self.stop)

    def write(self):
        number, connection = 0, None
        while not self.stopped.wait(0.002):
            number += 1
            try:
                connection = connection or self.connect()
                connection.set(f"key:{number}", number)
                self.confirmed.append(number)
            except (OSError, redis.RedisError) as error:
                self.errors.append(error.with_traceback(None))
                connection = connection and connection.close()

    def wait_for_progress(self):
        """So many writes in a row that each group has some."""

        def attempt():
            last = self.confirmed[max(count, len(self.confirmed) - 100) :]
            assert len(last) == 100 and last[-1] - last[0] == 99, self.errors[-1:]
            return True

        count = len(self.confirmed)
        wait_until("writes succeed", attempt)

    def stop(self):
        self.stopped.set()
        self.thread.join(PATIENCE)
        assert not self.thread.is_alive(), "a write gets neither a reply nor the end of its connection"

    def check(self):
        self.wait_for_progress()
        self.stop()
        values = self.connect().mget(f"key:{number}" for number in self.confirmed)
        lost = [number for number, value in zip(self.confirmed, values) if value != b"%d" % number]
        assert not lost, f"{len(lost)} of {len(values)} confirmed writes are lost: {lost[:10]}"


class Case(unittest.TestCase):
    """A test with a directory outside the checkout. Its processes end with it, and a failure shows their logs."""

    def setUp(self):
        self.dir = Path(tempfile.mkdtemp(prefix="keyway-package-"))
        self.dir.chmod(0o755)
        self.addCleanup(shutil.rmtree, self.dir)

    def run(self, result=None):
        self.logs = []
        before = len(result.failures) + len(result.errors)
        super().run(result)
        for name, log in self.logs:
            if len(result.failures) + len(result.errors) > before:
                log.seek(0)
                print(f"--- {name}\n{log.read().decode(errors='replace')[-3000:]}")
            log.close()
        return result

    def start(self, name, *command, **options):
        log = tempfile.TemporaryFile("a+b")  # noqa: SIM115
        self.logs.append((name, log))
        options = {"cwd": self.dir, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | options
        process = subprocess.Popen(command, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start_servers(self, count=2):
        """Returns their ports."""
        ports = [free_port() for _ in range(count)]
        for port in ports:
            self.start("server", "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "")
            wait_until("the server answers", client(port=port).ping)
        return ports

    def check_spread(self, port, servers):
        """The proxy stores keys on all of these servers, and finds them."""
        proxy, keys = client(port=port), {f"spread:{number}": b"%d" % number for number in range(100)}
        wait_until("the proxy serves", lambda: proxy.mset(keys))
        self.assertEqual(proxy.mget(keys), list(keys.values()))
        counts = [len(client(port=server).keys("spread:*")) for server in servers]
        self.assertTrue(sum(counts) == 100 and all(counts), counts)

    def check_program(self, program):
        """An installed program names the commit, and serves two servers."""
        commit = run("git", "rev-parse", "HEAD", cwd=ROOT)[:8]
        self.assertRegex(run(program, "--version"), rf"^keyway \d+\.\d+\.\d+ \({commit}\)\n$")
        servers, port = self.start_servers(), free_port()
        addresses = [f"127.0.0.1:{server}" for server in servers]
        listeners = ["--listen", str(port), "--admin", str(free_port())]
        self.start("proxy", program, "proxy", *listeners, *addresses, env={"HOME": self.dir})
        self.check_spread(port, servers)

    def unpack_image(self):
        """Returns the file system of the image, and its configuration."""
        layout = self.dir / "image"
        layout.mkdir()
        run("tar", "--extract", "--file", dist("*.oci.tar"), "--directory", layout)
        [manifest] = json.loads((layout / "index.json").read_text())["manifests"]
        rootless = ["--rootless"] if os.geteuid() else []
        name = manifest["annotations"]["org.opencontainers.image.ref.name"]
        run("umoci", "raw", "unpack", *rootless, "--image", f"{layout}:{name}", self.dir / "rootfs")

        def blob(descriptor):
            return json.loads((layout / "blobs" / descriptor["digest"].replace(":", "/")).read_text())

        return self.dir / "rootfs", blob(blob(manifest)["config"])["config"]
