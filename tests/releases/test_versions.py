"""All packages have the version of the release. The version of a Go module is its commit."""

import re

from checkouts import ROOT, output

CARGO = r'(?m)^version = "(.+)"'
# Where each kind of file states its own version first.
PATTERNS = {
    "*Cargo.toml": CARGO,
    "clients/python/pyproject.toml": CARGO,
    "clients/typescript/package*.json": r'(?m)^  "version": "(.+)"',
    "*pom.xml": r"<version>(.+)</version>",
}
# Tools of the tests, which contain no package of the release.
TOOLS = ("tests/fuzz/Cargo.toml", "tests/queues/kafka/pom.xml")


def test_all_manifests_have_one_version() -> None:
    versions: dict[str, str] = {}
    for files, pattern in PATTERNS.items():
        names = output("git", "ls-files", files, *(f":!{tool}" for tool in TOOLS)).splitlines()
        # A crate without a version has that of the workspace.
        found = {name: re.search(pattern, (ROOT / name).read_text()) for name in names}
        assert any(found.values()), f"no version in {files}"
        versions |= {name: version[1] for name, version in found.items() if version}
    assert versions == dict.fromkeys(versions, versions["Cargo.toml"])
