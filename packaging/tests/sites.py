"""A site of `keyway setup` under checked load, and an operator who follows the manual and interrupts each task once.

KEYWAY_CHAOS_SEED chooses the interruptions.
"""

import contextlib
import json
import os
import random
import re
import signal
import subprocess
import threading
import time
import unittest
import urllib.parse

from machines import SUBNET, SUBNET6, Machines
from support import PATIENCE, ROOT, Case, Writer, client, dist, wait_until

TASK_SECONDS_MAX = 10 * PATIENCE

needs_machines = unittest.skipUnless(os.environ.get("KEYWAY_MACHINES"), "only with --machines, or without --quick")


def blocks(page, heading=""):
    """The commands of a page below a heading."""
    text = (ROOT / "docs/operating" / f"{page}.md").read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


def bracketed(host):
    return f"[{host}]" if ":" in host else host


class SiteCase(Case):
    """Machines 1 to 5, the test itself as 9, and load balancers as 10 and 11."""

    # The kinds that the containers cause.
    allowed_warnings = ()

    @staticmethod
    def host(number):
        return f"{SUBNET}{number}"

    def setUp(self):
        super().setUp()
        self.machines = Machines(self, {self.host(number): number for number in (1, 2, 3, 4, 5, 10, 11)})
        self.machines.use_package(dist("*.deb"))
        self.random = random.Random(f"{os.environ.get('KEYWAY_CHAOS_SEED', '1')} {self.id()}")
        self.site = self.dir / "site"
        self.boot(1, 2, 3, 10)

    def boot(self, *numbers):
        for number in numbers:
            self.machines.boot(self.host(number))

    def console(self, number, line):
        return self.machines.console(self.host(number), line)

    def commands(self, page, heading=""):
        """The blocks of a page, with the machines of the test."""

        def own(found):
            return f"{SUBNET}9" if found[1] == "9" else self.host(int(found[1]))

        return [re.sub(r"10\.0\.0\.(\d+)", own, block) for block in blocks(page, heading)]

    def attempt(self, line, is_interrupted=False):
        """Answers the question of a task, and returns its exit status and its output."""
        command, options = self.machines.operator(line)
        # A shell that starts the tests in the background makes them and their children ignore SIGINT.
        command = ["env", "--default-signal=INT", *command]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, text=True, start_new_session=True, **pipes, **options) as process:

            def stop(how):
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, how)

            deadline = threading.Timer(TASK_SECONDS_MAX, stop, [signal.SIGKILL])
            deadline.start()
            self.addCleanup(deadline.cancel)
            process.stdin.write("y\n")
            process.stdin.close()
            output, commands_left = "", None
            for text in process.stdout:
                output += text
                if text.startswith("$ ") and commands_left is None:
                    commands_left = self.random.randint(1, self.count_commands())
                if commands_left is not None:
                    print(time.strftime("%T"), text, end="", flush=True)
                if text.startswith("$ "):
                    commands_left -= 1
                    if is_interrupted and commands_left == 0:
                        time.sleep(self.random.uniform(0, 1))
                        stop(self.random.choice([signal.SIGINT, signal.SIGKILL]))
            deadline.cancel()
        return process.returncode, output

    def count_commands(self):
        """Those that the running task has left, without its quick last ones."""
        plan = json.loads((self.site / "steps.json").read_text())
        count = -plan["next"]["command"]
        for step in plan["steps"][plan["next"]["step"] :]:
            if step["is_pause"]:
                break
            count += len(step["commands"]) + bool(step["check"])
        return max(1, count - 4)

    def run_task(self, line):
        print(f"\n>>> {line.strip()}", flush=True)
        status, output = self.attempt(line, is_interrupted=True)
        self.assertIn(status, (-signal.SIGINT, -signal.SIGKILL), output)
        print(">>> again", flush=True)
        status, rest = self.attempt(line)
        self.assertEqual(status, 0, rest)
        self.assertIn("The last task has these steps left", rest)
        return output + rest

    def upkeep(self, heading):
        [line] = self.commands("machines", heading)
        return self.run_task(line)

    def give_secrets_to_applications(self):
        self.url = urllib.parse.urlsplit((self.site / "client.url").read_text().strip())
        self.authorities = (self.site / "ca.crt").read_text()

    def connect(self, number=10, port=6379, url=None, **options):
        url = url or self.url
        host = self.host(number)
        # Only the operator's shell knows the names.
        if not host.startswith((SUBNET, SUBNET6)):
            host = f"{SUBNET}{number}"
            options["ssl_check_hostname"] = False
        options |= {"ssl": url.scheme == "rediss", "ssl_ca_data": self.authorities}
        return client(host, port=port, password=urllib.parse.unquote(url.password), **options)

    def start_load(self):
        """Besides the writes of the test, about 30 MB that expire in some hours."""
        self.give_secrets_to_applications()
        wait_until("the balancer serves", lambda: self.connect().ping())
        pipeline = self.connect().pipeline(transaction=False)
        for number in range(6000):
            pipeline.set(f"session:{number}", self.random.randbytes(5000), ex=7200 + number)
        pipeline.execute()
        self.writer = Writer(self, self.connect)
        self.writer.wait_for_progress()

    def check_load(self):
        self.writer.check()
        self.assertEqual(self.connect().exists(*(f"session:{number}" for number in range(6000))), 6000)
        print(f"{len(self.writer.confirmed)} writes were confirmed, and {len(self.writer.errors)} have failed")

    def status(self):
        return json.loads(self.machines.shell("keyway admin --json status"))

    def wait_healthy(self, count):
        """With the listed roles, and without any warning."""

        def attempt():
            product = self.status()
            assert all(problem["kind"] in self.allowed_warnings for problem in product["details"]), product["details"]
            sizes = [len(product[name]) for name in ("groups", "proxies", "dashboards")]
            assert sizes == [count] * 3, sizes
            return product

        product = wait_until("the product is healthy", attempt)
        self.assertEqual({group["servers"][0]["addr"][-4:] for group in product["groups"]}, {"6381"})
        self.writer.wait_for_progress()
        return product
