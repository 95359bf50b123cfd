"""What has changed since the last release has a new version, so that package managers install it.

Go is absent, because the version of a Go module is its commit.
"""

import os
import re

import pytest

from checkouts import ROOT, output, source_of
from languages import rust

RELEASE = os.environ["TENURE_RELEASE"]
LIBRARIES = [f"crates/{name.replace('_', '-')}" for name in rust.NAMES.split()]
# The file that has the version of a package, and the other files that are shipped.
PACKAGES = {
    "clients/python/pyproject.toml": ["clients/python/src"],
    "clients/typescript/package.json": ["clients/typescript/src"],
    "clients/java/pom.xml": ["clients/java/tenure-*/src/main/*", "clients/java/tenure-*/pom.xml"],
    "Cargo.toml": [f"{crate}/{part}" for crate in LIBRARIES for part in ("src", "Cargo.toml")],
    "crates/cli/Cargo.toml": ["crates/*/src/*", "Cargo.lock"],
}


def version(manifest):
    pattern = r'(?m)^(?:version = "|  "version": "|  <version>)(\d+)\.(\d+)\.(\d+)'
    return tuple(map(int, re.search(pattern, manifest.read_text()).groups()))


@pytest.mark.parametrize("manifest", PACKAGES)
def test_a_changed_package_has_a_new_version(manifest):
    changed = output("git", "diff", "--name-only", RELEASE, "--", manifest, *PACKAGES[manifest])
    released, today = version(source_of(RELEASE) / manifest), version(ROOT / manifest)
    assert today > released or not changed, f"raise the version in {manifest}, for:\n{changed}"


def test_cargo_takes_todays_libraries_for_compatible():
    """To cargo, 0.2 is as incompatible with 0.1 as 2 is with 1."""
    released, today = version(source_of(RELEASE) / "Cargo.toml"), version(ROOT / "Cargo.toml")
    length = 1 if released[0] else 2
    assert today[:length] == released[:length]
