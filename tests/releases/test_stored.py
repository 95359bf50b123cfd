"""The data directories and the backup of each release open, whole."""

import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import stored
from nodes import Nodes
from stored import PLACES, credential, read_state

RELEASES = sorted(file.parent for file in Path(__file__).parent.glob("*/state.json"))
each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
# The folders from before 0.10.0 have only records, scopes' policies and quotas, in an open cluster.
SECURED = [
    release for release in RELEASES if "in-log-semaphore" in (release / "state.json").read_text()
]


def expected(release: Path) -> Any:
    return json.loads((release / "state.json").read_text())


def nodes_for(release: Path, folder: Path, count: int) -> Nodes:
    admin = stored.ADMIN if release in SECURED else None
    return Nodes(os.environ["TENURE_BIN"], folder, count, admin)


def unpack(release: Path, folder: Path) -> None:
    with tarfile.open(release / "data.tar.gz") as archive:
        archive.extractall(folder)


def restore(release: Path, nodes: Nodes, *flags: str) -> None:
    command = [nodes.binary, "restore", f"{release}/cluster.backup", "--old-cluster-stopped"]
    subprocess.run([*command, *nodes.flags(1), *flags], check=True)


def part_of(found: Any, wanted: Any) -> Any:
    """``found`` without the fields that a later build has added."""
    if isinstance(found, dict) and isinstance(wanted, dict):
        return {key: part_of(found[key], wanted[key]) for key in found if key in wanted}
    if isinstance(found, list) and isinstance(wanted, list) and len(found) == len(wanted):
        return list(map(part_of, found, wanted))
    return found


def assert_state(found: Any, wanted: Any) -> None:
    assert found.keys() == wanted.keys()
    assert part_of(found, wanted) == wanted


def largest_token(state: Any) -> Any:
    return max(answer.get("token", 0) for answer in state.values())


def test_the_last_release_is_recorded() -> None:
    assert os.environ["TENURE_RELEASE"] in [release.name for release in SECURED]


@each_release
def test_the_data_directories_open_and_go_on(release: Path, tmp_path: Path) -> None:
    wanted = expected(release)
    unpack(release, tmp_path)
    with nodes_for(release, tmp_path, 3) as nodes:
        nodes.start("--peer")
        assert_state(read_state(nodes), wanted)
        nodes.until("/v1/cluster/finalize", {})
    with nodes_for(release, tmp_path, 3) as nodes:
        nodes.start("--peer")
        assert_state(read_state(nodes), wanted)
        for scope in ("mail", "payouts"):
            token = wanted[f"/v1/scopes/{scope}/keys/in-snapshot-held"]["token"]
            held = {"scope": scope, "key": "in-snapshot-held", "token": token}
            assert nodes.until("/v1/complete", held)["outcome"] == "completed"
        granted = nodes.until("/v1/acquire", {"scope": "mail", "key": "later"})
        assert granted["token"] > largest_token(wanted)


@each_release
def test_the_backup_is_restored(release: Path, tmp_path: Path) -> None:
    wanted = expected(release)
    with nodes_for(release, tmp_path, 1) as nodes:
        restore(release, nodes)
        nodes.start("--peer")
        found = read_state(nodes)
    for path, answer in wanted.items():
        # A restore fences the holders of the old cluster.
        if answer.get("state") == "in_progress":
            assert found[path]["token"] > largest_token(expected(release))
            wanted[path] = {key: answer[key] for key in ("state", "holder", "acquired_ms")}
    assert_state(found, wanted)


@pytest.fixture(
    scope="module",
    params=[(release, source) for release in SECURED for source in ("directories", "backup")],
    ids=lambda case: f"{case[0].name}-{case[1]}",
)
def opened(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Nodes]:
    """Today's nodes on a release's data directories, or on its restored backup."""
    release, source = request.param
    folder = tmp_path_factory.mktemp(source)
    with nodes_for(release, folder, 1 if source == "backup" else 3) as nodes:
        if source == "backup":
            restore(release, nodes, "--hold=0s")
        else:
            unpack(release, folder)
        nodes.start("--peer")
        yield nodes


each_place = pytest.mark.parametrize("place", PLACES)


@each_place
def test_a_credential_keeps_its_role(opened: Nodes, place: str) -> None:
    worker = credential(f"{place}-valid")
    name = {"scope": "mail", "key": f"{place}-text"}
    assert opened.until("/v1/acquire", name, credential=worker)["outcome"] == "replay"
    opened.until("/v1/acquire", {**name, "scope": "payouts"}, status=403, credential=worker)


@each_place
def test_a_revoked_secret_is_refused_and_cannot_return(opened: Nodes, place: str) -> None:
    revoked = f"{place}-revoked"
    assert "was revoked" in str(stored.declare(opened, revoked, status=400))
    name = {"scope": "mail", "key": f"{place}-text"}
    opened.until("/v1/acquire", name, status=401, credential=credential(revoked))


@each_place
def test_the_slots_of_a_semaphore_are_held(opened: Nodes, place: str) -> None:
    third = stored.slot_request(place, "third")
    assert opened.until("/v1/acquire_slot", third, status=409)["code"] == "in_progress"
    assert opened.until("/v1/acquire_slot", {**third, "limit": 3})["slot"] == 2


@each_place
def test_the_next_holder_of_an_abandoned_record_sees_may_have_run(
    opened: Nodes, place: str
) -> None:
    """Each client derives ``may_have_run`` from ``took_over``."""
    granted = opened.until("/v1/acquire", {"scope": "mail", "key": f"{place}-abandoned"})
    assert granted["took_over"]["holder"] == "worker"


@each_place
def test_a_prefix_is_manual_but_for_its_exception(opened: Nodes, place: str) -> None:
    name = {"scope": f"{place}/manual", "key": f"{place}-abandoned"}
    refused = opened.until("/v1/acquire", name, status=409)
    assert (refused["code"], refused["expired"]) == ("in_progress", True)
    assert opened.until("/v1/acquire", {**name, "scope": f"{place}/exception"})["took_over"]


each_secured = pytest.mark.parametrize("release", SECURED, ids=lambda release: release.name)


@each_secured
def test_the_regions_of_the_members_are_stored(release: Path, tmp_path: Path) -> None:
    """One node without --region and without a leader can know them only from its directory."""
    unpack(release, tmp_path)
    with nodes_for(release, tmp_path, 3) as nodes:
        nodes.spawn("--peer", 1)
        assert stored.regions_of(nodes.until("/v1/cluster")) == stored.REGIONS


@each_secured
def test_leadership_moves_to_the_preferred_region(release: Path, tmp_path: Path) -> None:
    """A backup has no regions, because a restored cluster has other members."""
    unpack(release, tmp_path)
    with nodes_for(release, tmp_path, 3) as nodes:
        stored.place_in_regions(nodes)
        # Node 3 starts late, so that it does not simply win the election.
        nodes.start("--peer", only=[1, 2])
        nodes.start("--peer", only=[3])
        stored.await_leader(nodes, 3)
        assert nodes.until("/v1/cluster", node=3)["prefer"] == {"regions": stored.PREFERRED}
