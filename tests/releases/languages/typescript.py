"""Builds the TypeScript package of today or of a release, and installs it for a program."""

import shutil
from functools import cache
from pathlib import Path

from checkouts import ROOT, cached, output, source_of

PACKAGE = ROOT / "clients/typescript"
FAST_TSC = PACKAGE / "scripts/tsc"


@cache
def build() -> None:
    output("npm", "run", "--silent", "build", cwd=PACKAGE)


def built(release: str) -> Path:
    """The package of a release."""

    def fill(folder: Path) -> None:
        shutil.copytree(source_of(release) / "clients/typescript", folder, dirs_exist_ok=True)
        (folder / "node_modules").symlink_to(PACKAGE / "node_modules")
        output("node", "scripts/build.js", cwd=folder)
        (folder / "node_modules").unlink()

    return cached(f"{release}/typescript", fill)


def install_into(folder: Path, package: Path = PACKAGE) -> None:
    """Lets the programs below a folder import a built package, and all that today's tests use."""
    (folder / "node_modules").mkdir()
    for module in (PACKAGE / "node_modules").iterdir():
        (folder / "node_modules" / module.name).symlink_to(module)
    (folder / "node_modules/tenure").symlink_to(package)
