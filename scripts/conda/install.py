"""Installs a package of conda-forge into a folder: install.py SPEC FOLDER."""

import asyncio
import os
import sys

import rattler


async def install(spec: str, folder: str) -> None:
    machine = rattler.VirtualPackage.detect()
    packages = await rattler.solve(["conda-forge"], [spec], virtual_packages=machine)
    await rattler.install(packages, folder, show_progress=False)


asyncio.run(install(*sys.argv[1:]))
# The threads of rattler can crash an interpreter that is shutting down.
os._exit(0)
