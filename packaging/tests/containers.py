"""Containers without an engine: bubblewrap runs each in the file system of its image.

All use the loopback interface. So each gets an address of its own, which replaces `0.0.0.0` in its arguments and
variables, and a shared hosts file stands for the name service.
"""

import json
import os
import random
import shutil
import signal
import tempfile
from pathlib import Path

from support import PATIENCE, ROOT, run


class Engine:
    """The images, addresses and names of one test."""

    def __init__(self, case):
        self.case, self.names = case, {}
        self.root, self.config = case.unpack_image()
        network = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}"
        self.addresses = map(f"{network}.{{}}".format, range(1, 224))
        self.services = f"{network}.224/27"
        self.hosts, self.nsswitch = case.dir / "hosts", case.dir / "nsswitch.conf"
        self.hosts.touch()
        self.nsswitch.write_text("hosts: files\n")

    def new_directory(self):
        return Path(tempfile.mkdtemp(dir=self.case.dir))

    def set_name(self, name, address):
        """Without an address, the name does not resolve."""
        self.names[name] = address
        text = "".join(f"{address} {name}\n" for name, address in self.names.items() if address)
        # One write of one block, so that no reader sees a part.
        assert len(text) <= 4096
        with self.hosts.open("r+b", buffering=0) as file:
            file.write(text.encode().ljust(4096))

    def image(self, name):
        """The mounts, the variables and the entry point of an image. Those of Valkey and etcd are this machine."""
        if name.startswith("keyway:"):
            variables = dict(line.split("=", 1) for line in self.config["Env"])
            return mounts_of(self.root), variables, self.config["Entrypoint"]
        if "/etcd:" in name:
            programs = Path(shutil.which("etcd")).parent
            return mounts_of(Path("/")) + ["--ro-bind", programs, "/opt/etcd"], {"PATH": "/opt/etcd:/usr/bin"}, []
        assert name.startswith("valkey/valkey:"), name
        server = Path(os.environ.get("KEYWAY_VALKEY_SERVER", ROOT / "target/valkey/bin/valkey-server"))
        mounts = mounts_of(Path("/")) + ["--ro-bind", server.parents[1], "/opt/valkey"]
        return mounts, {"PATH": f"/opt/valkey/{server.parent.name}:/usr/bin:/bin"}, []


def mounts_of(root):
    paths = ["usr", "bin", "sbin", "lib", "lib64", "etc/passwd", "etc/group", "etc/ssl"]
    return [word for path in paths for word in ("--ro-bind-try", root / path, f"/{path}")]


class Container:
    """A container with a file system that is read-only, except for its volumes: `(directory, path, is_read_only)`."""

    def __init__(self, engine, name, address, image, variables, volumes):
        self.case, self.name, self.address = engine.case, name, address
        mounts, of_image, self.entry_point = engine.image(image)
        self.variables = of_image | variables
        self.sandbox = ["bwrap", "--die-with-parent", "--unshare-user", "--uid", "65532", "--gid", "65532"]
        self.sandbox += ["--unshare-pid", "--unshare-uts", "--hostname", name, "--chdir", "/", *mounts]
        self.sandbox += ["--ro-bind", engine.hosts, "/etc/hosts", "--ro-bind", engine.nsswitch, "/etc/nsswitch.conf"]
        for directory, path, is_read_only in volumes:
            self.sandbox += ["--ro-bind" if is_read_only else "--bind", directory, path]
        self.sandbox += ["--proc", "/proc", "--dev", "/dev", "--remount-ro", "/"]

    def local(self, text):
        return text.replace("0.0.0.0", self.address)

    def start(self, command):
        """Starts its process 1."""
        reader, writer = os.pipe()
        command = [*self.sandbox, "--as-pid-1", "--info-fd", str(writer), *map(self.local, command)]
        variables = {name: self.local(value) for name, value in self.variables.items()}
        self.process = self.case.start(self.name, *command, env=variables, pass_fds=[writer])
        os.close(writer)
        with open(reader) as info:
            self.pid = json.load(info)["child-pid"]

    def execute(self, *command, **options):
        """Runs another command in it, for which 127.0.0.1 is the container."""
        command = [word.replace("127.0.0.1", self.address) for word in command]
        return run(*self.sandbox, *command, env=self.variables, **options)

    def stop(self, number=signal.SIGTERM):
        """Returns its exit status."""
        os.kill(self.pid, number)
        return self.process.wait(PATIENCE)
