"""Installs a package of conda-forge without micromamba: conda_install.py PREFIX PACKAGE."""

import asyncio
import sys

from rattler import VirtualPackage, install, solve


async def install_package(prefix: str, package: str) -> None:
    """Installs the package with its dependencies."""
    records = await solve(["conda-forge"], [package], virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=prefix, show_progress=False)


asyncio.run(install_package(sys.argv[1], sys.argv[2]))
