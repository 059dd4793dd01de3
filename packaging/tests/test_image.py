"""The image and the compose file."""

import json
import os
import signal

from containers import Container, Engine
from support import (
    PATIENCE,
    Case,
    Writer,
    client,
    dist,
    free_port,
    run,
    tool,
    wait_until,
)


class Image(Case):
    def test_its_user_runs_a_proxy_that_keeps_its_slots(self):
        root, config = self.unpack_image()
        self.assertEqual((config["User"], list(config["Volumes"])), ("65532:65532", ["/var/lib/keyway"]))
        servers, port = self.start_servers(), free_port()
        variables = dict(line.split("=", 1) for line in config["Env"])
        variables |= {"KEYWAY_LISTEN": f"127.0.0.1:{port}", "KEYWAY_ADMIN": f"127.0.0.1:{free_port()}"}
        # For root, the files have their owners, and the process has the real user.
        user = {} if os.geteuid() else {"user": 65532, "group": 65532, "extra_groups": []}
        sandbox = ["bwrap", "--die-with-parent", "--unshare-pid", "--bind", root, "/", "--proc", "/proc", "--chdir", "/"]
        command = [*config["Entrypoint"], "proxy", *(f"127.0.0.1:{server}" for server in servers)]
        self.start("proxy", *sandbox, *command, env=variables, **user)
        self.check_spread(port, servers)
        self.assertEqual(len(list(root.glob("var/lib/keyway/*/slots.json"))), 1)
        self.assertIn("512-1023", run(*sandbox, "keyway", "admin", "slots", env=variables, **user))

    def test_the_compose_file_starts_a_product_whose_containers_can_be_replaced(self):
        command = [tool("docker-compose"), "--file", dist("*-compose.yaml"), "config", "--format", "json"]
        services, engine = json.loads(run(*command))["services"], Engine(self)
        self.assertIn(services["dashboard"]["image"].replace(":", "-"), dist("*.oci.tar").name)
        directories, containers = {}, {}

        def start(name):
            service, address = services[name], next(engine.addresses)
            volumes = [(it["source"], it["target"]) for it in service.get("volumes", [])]
            volumes = [(directories.setdefault(key, engine.new_directory()), path, False) for key, path in volumes]
            volumes.append((engine.new_directory(), "/tmp", False))
            engine.set_name(name, address)
            container = Container(engine, name, address, service["image"], service.get("environment", {}), volumes)
            listener = ["--bind", "0.0.0.0"] if name.startswith("server") else []
            container.start((service.get("entrypoint") or container.entry_point) + service["command"] + listener)
            containers[name] = container
            return container

        for name in services.keys() - {"groups"}:
            start(name)
        self.assertEqual(start("groups").process.wait(PATIENCE), 0)
        writer = Writer(self, lambda: client(containers["proxy-1"].address, port=19000))
        writer.wait_for_progress()
        containers["proxy-1"].stop(signal.SIGKILL)
        start("proxy-1")
        writer.wait_for_progress()
        wait_until("the other proxy serves", client(containers["proxy-2"].address, port=19000).ping)
        dashboard = containers["dashboard"]
        admin = ["keyway", "admin", "--dashboard", "dashboard:18080"]
        dashboard.execute(*admin, "slots", "move", "--slots", "0-9", "--to", "server-2a", "--wait")
        product = json.loads(dashboard.execute(*admin, "--json", "status"))
        self.assertEqual([len(group["servers"]) for group in product["groups"]], [2, 2])
        self.assertEqual([group["slots"] for group in product["groups"]], ["10-511", "0-9,512-1023"])
        writer.check()
