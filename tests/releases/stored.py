"""Lets a build write data directories and a backup: stored.py BINARY FOLDER."""

import hashlib
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any
from urllib.parse import quote

from harness.waiting import wait_for
from nodes import PATIENCE, Nodes, id_and_hash

DAY_MS = 24 * 60 * 60 * 1000
# The longest that a cluster takes. Its clock stands still while it is down, so nothing expires.
DURATIONS = {"lease_ms": DAY_MS, "ttl_ms": 3650 * DAY_MS}
PAYLOADS: dict[str, object] = {
    "none": None,
    "text": {"text": "sent ✓"},
    "typed": {"type": "image/png", "body": "AAH/gA==", "attributes": {"width": "1"}},
    # RocksDB keeps a large value in a blob file.
    "large": {"text": "0123456789" * 4000},
}
PLACES = ("in-snapshot", "in-log")
"""The recording writes each thing twice: before the nodes' last snapshot, and after it."""
REGIONS = {1: "eu", 2: "eu", 3: "ap"}
PREFERRED = ["ap", "eu"]
ROLE = "worker:mail"


def credential(name: str) -> str:
    """The credential of the recorded cluster with this name. Its secret is public."""
    digest = hashlib.sha256(name.encode()).hexdigest()
    return f"tnr_{digest[:12]}_{digest[:43]}"


ADMIN = credential("admin")


def declare(nodes: Nodes, name: str, status: int = 200) -> Any:
    """Adds the credential with this name."""
    own_id, secret = id_and_hash(credential(name))
    wanted = {"name": name, "role": ROLE, "secret_sha256": secret, "overlap_ms": 0}
    return nodes.until(f"/v1/credentials/{own_id}", wanted, status=status, method="PUT")


def slot_request(place: str, attempt: str) -> dict[str, object]:
    """Asks for one of the two slots of a semaphore."""
    name = {"scope": "exports", "key": f"{place}-semaphore"}
    return {**name, **DURATIONS, "limit": 2, "holder": attempt, "attempt": attempt}


def place_in_regions(nodes: Nodes) -> None:
    for node, region in REGIONS.items():
        nodes.settings[node].append(f"--region={region}")


def regions_of(status: dict[str, Any]) -> dict[int, str | None]:
    return {member["id"]: member.get("region") for member in status["members"]}


def await_leader(nodes: Nodes, node: int) -> None:
    def leads() -> bool:
        return bool(nodes.until("/v1/cluster", node=node)["role"] == "leader")

    wait_for(leads, f"node {node} leads", PATIENCE)


def write_access(nodes: Nodes, place: str) -> None:
    """Writes a credential, a revoked secret, and a manual prefix with an exception."""
    declare(nodes, f"{place}-valid")
    declare(nodes, f"{place}-revoked")
    revoked, _ = id_and_hash(credential(f"{place}-revoked"))
    nodes.until(f"/v1/credentials/{revoked}", method="DELETE")
    nodes.until("/v1/policies", {"scope_prefix": f"{place}/", "steal": "manual"})
    nodes.until("/v1/policies", {"scope": f"{place}/exception", "steal": "auto"})


def write_records(nodes: Nodes, prefix: str) -> None:
    """Writes each kind of record."""

    def acquire(scope: str, key: str, **more: object) -> dict[str, object]:
        name = {"scope": scope, "key": f"{prefix}-{key}"}
        request = {**name, **DURATIONS, "holder": "worker", "attempt": key, **more}
        return {**name, "token": nodes.until("/v1/acquire", request)["token"]}

    for key, payload in PAYLOADS.items():
        held = acquire("mail", key, fingerprint="0123456789abcdef")
        nodes.until("/v1/complete", held if payload is None else {**held, "payload": payload})
    nodes.until("/v1/release", acquire("mail", "released"))
    acquire("mail", "held")
    acquire("payouts", "held")
    nodes.until("/v1/hand_over", {**acquire("payouts", "handed-over"), "reason": "not paid"})
    names = [{"scope": "seats", "key": f"{prefix}-{seat}"} for seat in "ab"]
    nodes.until("/v1/acquire_all", {"names": names, **DURATIONS, "holder": "worker"})
    for scope in ("mail", f"{prefix}/manual", f"{prefix}/exception"):
        nodes.until("/v1/abandon", acquire(scope, "abandoned"))
    for attempt in ("first", "second"):
        nodes.until("/v1/acquire_slot", slot_request(prefix, attempt))


def read_state(nodes: Nodes, node: int = 1) -> dict[str, Any]:
    """The answer to a read of each record, of the policies and of the quotas, by its path.
    A hash stands for each body."""
    paths = ["/v1/policies", "/v1/quotas"]
    for record in nodes.until("/v1/records", node=node)["records"]:
        scope, key = (quote(record[part], safe="") for part in ("scope", "key"))
        paths.append(f"/v1/scopes/{scope}/keys/{key}")
    state = {path: nodes.until(path, node=node) for path in paths}
    for answer in state.values():
        for volatile in ("at", "lease_left_ms"):
            answer.pop(volatile, None)
        if payload := answer.get("payload"):
            payload["body"] = hashlib.sha256(payload["body"].encode()).hexdigest()
    return state


def without_machine(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out what names the machine: the owner, and RocksDB's own logs and options."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith(("LOG", "OPTIONS")) else member


def prefer_node_3(nodes: Nodes) -> None:
    """Moves leadership first. A move that a preference causes would delay the next by a minute."""
    wait_for(lambda: regions_of(nodes.until("/v1/cluster")) == REGIONS, "the regions", PATIENCE)
    nodes.until("/v1/cluster/transfer", {"to": 3})
    await_leader(nodes, 3)
    nodes.until("/v1/cluster/prefer", {"regions": PREFERRED[:1]})


def main(binary: str, release: Path) -> None:
    before, after = PLACES
    with tempfile.TemporaryDirectory() as folder:
        with Nodes(binary, Path(folder), 3, ADMIN) as nodes:
            place_in_regions(nodes)
            nodes.start("--bootstrap")
            prefer_node_3(nodes)
            nodes.until("/v1/policies", {"scope": "payouts", "steal": "manual"})
            nodes.until("/v1/quotas", {"scope_prefix": "mai", "records": 1000})
            write_access(nodes, before)
            write_records(nodes, before)
            for node in nodes.ids:
                nodes.until("/v1/cluster/snapshot", {}, node)
            nodes.until("/v1/cluster/prefer", {"regions": PREFERRED})
            write_access(nodes, after)
            write_records(nodes, after)
            state = read_state(nodes)
            (release / "cluster.backup").unlink(missing_ok=True)
            nodes.run("backup", "save", release / "cluster.backup")
        with tarfile.open(release / "data.tar.gz", "w:gz") as archive:
            for node in nodes.ids:
                archive.add(f"{folder}/{node}", str(node), filter=without_machine)
    (release / "state.json").write_text(json.dumps(state, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
