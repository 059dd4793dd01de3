"""The root directory of a machine: a fresh Debian 12 with systemd and SSH, and an archive of packages that needs no network."""

import os
import shutil
from pathlib import Path

from support import run

MIRROR = "http://deb.debian.org/debian"
SUITES = ["bookworm", "bookworm-backports", "trixie"]
INSTALLED = ["systemd", "systemd-sysv", "dbus", "sudo", "procps", "openssh-server"]

# What `keyway setup` may install. Valkey is a backport.
OFFERED = ["redis-server", "valkey-server/bookworm-backports", "etcd-server", "etcd-client", "haproxy", "restic"]

# The next minor version of etcd, which a machine only sees after `offer_updates`.
UPDATES = ["etcd-server/trixie", "etcd-client/trixie"]

DOWNLOAD = f"""set -e
export APT_CONFIG=$MMDEBSTRAP_APT_CONFIG
mkdir -p "$1/srv/archive/partial" "$1/srv/updates"
apt-get install --yes --download-only --no-install-recommends -o "Dir::Cache::Archives=$1/srv/archive" {" ".join(OFFERED)}
cd "$1/srv/updates"
apt-get download {" ".join(UPDATES)}
"""


def make(root):
    sources = [f"deb {MIRROR} {suite} main" for suite in SUITES]
    options = ["--variant=minbase", "--include=" + ",".join(INSTALLED), '--aptopt=APT::Default-Release "bookworm"', "--quiet"]
    run("mmdebstrap", *options, f"--customize-hook={DOWNLOAD}", "bookworm", root, *sources, timeout=1200)
    for archive in (root / "srv/archive", root / "srv/updates"):
        (archive / "Packages").write_text(run("dpkg-scanpackages", ".", cwd=archive))
    (root / "etc/apt/apt.conf.d/99mmdebstrap").unlink()
    shutil.rmtree(root / "etc/apt/sources.list.d")
    (root / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/srv/archive ./\n")


def template(case):
    """KEYWAY_DEBIAN_ROOT keeps it for further tests."""
    root = Path(os.environ.get("KEYWAY_DEBIAN_ROOT") or case.dir / "debian")
    if not root.exists():
        make(root)
    return root


def offer_updates(root):
    with (root / "etc/apt/sources.list").open("a") as sources:
        sources.write("deb [trusted=yes] file:/srv/updates ./\n")
