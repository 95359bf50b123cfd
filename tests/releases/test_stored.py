"""The data directories and the backup of each release open, whole."""

import json
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

from nodes import Nodes
from stored import read_state

RELEASES = sorted(file.parent for file in Path(__file__).parent.glob("*/state.json"))
each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)


def expected(release):
    return json.loads((release / "state.json").read_text())


def part_of(found, wanted):
    """``found`` without the fields that a later build has added."""
    if isinstance(found, dict) and isinstance(wanted, dict):
        return {key: part_of(found[key], wanted[key]) for key in found if key in wanted}
    if isinstance(found, list) and isinstance(wanted, list) and len(found) == len(wanted):
        return list(map(part_of, found, wanted))
    return found


def assert_state(found, wanted):
    assert found.keys() == wanted.keys()
    assert part_of(found, wanted) == wanted


def largest_token(state):
    return max(answer.get("token", 0) for answer in state.values())


def test_there_is_a_release():
    assert RELEASES


@each_release
def test_the_data_directories_open_and_go_on(release, tmp_path):
    wanted = expected(release)
    with tarfile.open(release / "data.tar.gz") as archive:
        archive.extractall(tmp_path)
    with Nodes(os.environ["TENURE_BIN"], tmp_path, 3) as nodes:
        nodes.start("--peer")
        assert_state(read_state(nodes), wanted)
        nodes.until("/v1/cluster/finalize", {})
    with Nodes(os.environ["TENURE_BIN"], tmp_path, 3) as nodes:
        nodes.start("--peer")
        assert_state(read_state(nodes), wanted)
        for scope in ("mail", "payouts"):
            token = wanted[f"/v1/scopes/{scope}/keys/in-snapshot-held"]["token"]
            held = {"scope": scope, "key": "in-snapshot-held", "token": token}
            assert nodes.until("/v1/complete", held)["outcome"] == "completed"
        granted = nodes.until("/v1/acquire", {"scope": "mail", "key": "later"})
        assert granted["token"] > largest_token(wanted)


@each_release
def test_the_backup_is_restored(release, tmp_path):
    wanted = expected(release)
    with Nodes(os.environ["TENURE_BIN"], tmp_path, 1) as nodes:
        restore = [nodes.binary, "restore", release / "cluster.backup", "--old-cluster-stopped"]
        subprocess.run([*restore, *nodes.flags(1)], check=True)
        nodes.start("--peer")
        found = read_state(nodes)
    for path, answer in wanted.items():
        # A restore fences the holders of the old cluster.
        if answer.get("state") == "in_progress":
            assert found[path]["token"] > largest_token(expected(release))
            wanted[path] = {key: answer[key] for key in ("state", "holder", "acquired_ms")}
    assert_state(found, wanted)
