"""Compares declarations with tsc: see declarations.mjs."""

from __future__ import annotations

import re
import shutil
import tempfile
from functools import cache
from pathlib import Path

from checkouts import ROOT, cached, output, source_of

PACKAGE = ROOT / "clients/typescript"
TSC = PACKAGE / "node_modules/.bin/tsc"
FAST_TSC = PACKAGE / "scripts/tsc"
# The private modules that released tests import, and where they are now. Paths are below src.
MOVED = {
    "clock": "call/clock",
    "deadline": "lease/deadline",
    "defaults": "value/defaults",
    "http": "call/http",
    "idempotency/gate": "idempotency/request-guard",
    "input": "call/inputs",
    "pending": "call/pending",
    "route": "call/route",
    "secrets": "call/credential",
    "term": "lease/deadline",
    "timers": "call/timers",
    "wire/http": "call/http",
    "wire/lane": "call/lanes",
    "wire/parser": "call/http1",
    "wire/route": "call/route",
    "wire/transport": "call/transport",
}
IMPORTED_MODULE = re.compile(r'(?<="\.\./src/)[^"]+(?=\.js")')


def follow_moves(tests: Path) -> None:
    """Rewrites the imports in a copy of a release's tests to today's paths."""
    for file in tests.glob("*.ts"):
        file.write_text(IMPORTED_MODULE.sub(lambda it: MOVED.get(it[0], it[0]), file.read_text()))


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


def breaks(release: str) -> list[str]:
    def declare(folder: Path) -> None:
        shutil.copytree(source_of(release) / "crates/client-typescript", folder, dirs_exist_ok=True)
        (folder / "node_modules").symlink_to(PACKAGE / "node_modules")
        output(TSC, "--noCheck", "--emitDeclarationOnly", "-p", "tsconfig.esm.json", cwd=folder)
        (folder / "node_modules").unlink()

    build()
    with tempfile.TemporaryDirectory() as work:
        for side, package in {"old": cached(f"{release}/tsc", declare), "new": PACKAGE}.items():
            shutil.copytree(package / "dist/esm", f"{work}/{side}/dist/esm")
            shutil.copy(package / "package.json", f"{work}/{side}")
        Path(work, "node_modules").symlink_to(PACKAGE / "node_modules")
        comparer = Path(__file__).with_name("declarations.mjs")
        return output("node", comparer, cwd=Path(work)).splitlines()
