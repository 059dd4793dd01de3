"""The Debian package."""

import json
from pathlib import Path

from support import (
    PATIENCE,
    Case,
    Writer,
    client,
    dist,
    free_port,
    release_only,
    run,
    wait_until,
)


class Deb(Case):
    def later_version(self):
        """The same package with a higher version and other default settings."""
        tree, package = self.dir / "later", self.dir / "later.deb"
        run("dpkg-deb", "--raw-extract", dist("*.deb"), tree)
        run("sed", "--in-place", "/^Version:/s/$/+1/", tree / "DEBIAN/control")
        run("sed", "--in-place", "1s/$/ (later)/", tree / "usr/share/keyway/proxy.toml")
        run("dpkg-deb", "--build", "--root-owner-group", "-Znone", tree, package)
        return package

    def test_settings_stay_until_it_is_purged(self):
        root = self.dir / "root"
        (root / "var/lib/dpkg").mkdir(parents=True)
        dpkg = ["dpkg", "--root", root, "--log", self.dir / "log", "--force-depends,script-chrootless,not-root,bad-path"]
        run(*dpkg, "--install", dist("*.deb"))
        self.check_program(root / "usr/bin/keyway")
        self.assertIn("ExecStart=/usr/bin/keyway ", (root / "lib/systemd/system/keyway.service").read_text())
        settings = root / "etc/keyway/proxy.toml"
        self.assertEqual(settings.stat().st_mode & 0o777, 0o600)
        settings.write_text("workers = 1\n")
        run(*dpkg, "--install", self.later_version())
        run(*dpkg, "--remove", "keyway")
        self.assertEqual(settings.read_text(), "workers = 1\n")
        run(*dpkg, "--purge", "keyway")
        self.assertFalse((root / "etc/keyway").exists() or (root / "usr/bin/keyway").exists())

    def boot(self, root):
        """Starts a fresh Debian with systemd. Returns a function that runs commands in it."""
        options = ["--variant=minbase", "--include=systemd,dbus", "--quiet"]
        run("mmdebstrap", *options, "bookworm", root, timeout=1200)
        options = ["--boot", "--register=no", "--keep-unit", "--resolv-conf=off", f"--bind-ro={self.dir}:/mnt"]
        machine = self.start("systemd", "systemd-nspawn", "--directory", root, *options)
        self.addCleanup(machine.wait, PATIENCE)
        self.addCleanup(machine.terminate)
        children = Path(f"/proc/{machine.pid}/task/{machine.pid}/children")

        def inside(*command):
            [first] = children.read_text().split()
            return run("nsenter", "--all", "--target", first, *command, env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"})

        def has_started():
            assert [Path(f"/proc/{it}/comm").read_text() for it in children.read_text().split()] == ["systemd\n"]
            return inside("systemctl", "is-active", "multi-user.target")

        wait_until("systemd has started", has_started)
        return inside

    @release_only
    def test_an_upgrade_under_systemd_disconnects_no_client(self):
        root, servers = self.dir / "root", self.start_servers(3)
        (self.dir / "first.deb").write_bytes(dist("*.deb").read_bytes())
        inside, (port, admin, dashboard) = self.boot(root), (free_port() for _ in range(3))
        inside("dpkg", "--install", "/mnt/first.deb")
        addresses = [f"127.0.0.1:{server}" for server in servers]
        texts = {
            "proxy.toml": f'servers = {json.dumps(addresses[:2])}\nproxy_addr = "{port}"\nadmin_addr = "{admin}"\n',
            "dashboard.toml": f'admin_addr = "{dashboard}"\n',
        }
        for name, text in texts.items():
            with (root / "etc/keyway" / name).open("a") as file:
                file.write(text)
        inside("systemctl", "enable", "--now", "keyway", "keyway-dashboard")
        self.check_spread(port, servers[:2])
        of_proxy = ["keyway", "admin", "--config", "/etc/keyway/proxy.toml"]
        of_dashboard = ["keyway", "admin", "--dashboard", f"127.0.0.1:{dashboard}"]
        inside(*of_proxy, "slots", "move", "--slots", "0-299", "--to", addresses[2], "--wait")
        inside(*of_dashboard, "group", "add", f"127.0.0.1:{self.start_servers(1)[0]}")

        def processes():
            return inside("systemctl", "show", "--property=MainPID", "--value", "keyway", "keyway-dashboard").split()

        before, writer = processes(), Writer(self, lambda: client(port=port))
        # It cannot connect again without losing its name.
        named = client(port=port, single_connection_client=True)
        named.client_setname("before")
        writer.wait_for_progress()
        inside("dpkg", "--install", f"/mnt/{self.later_version().name}")
        self.assertTrue(all(old != new != "0" for old, new in zip(before, processes())), before)
        writer.check()
        self.assertEqual((writer.errors, named.client_getname()), ([], "before"))
        wait_until("the dashboard has its group", lambda: "0-1023" in inside(*of_dashboard, "status"))

        inside("dpkg", "--remove", "keyway")
        self.assertEqual(processes(), ["0", "0"])
        inside("dpkg", "--install", "/mnt/later.deb")
        inside("systemctl", "start", "keyway")
        self.check_spread(port, servers)
        self.assertIn("/var/lib/private/keyway is kept", inside("dpkg", "--purge", "keyway"))
        self.assertFalse((root / "etc/keyway").exists())
        self.assertEqual(len(list(root.glob("var/lib/private/keyway/*/slots.json"))), 1)
