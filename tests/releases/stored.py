"""Lets a build write data directories and a backup: stored.py BINARY FOLDER."""

from __future__ import annotations

import hashlib
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from nodes import Nodes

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


def read_state(nodes: Nodes, node: int = 1) -> dict[str, Any]:
    """The answer to a read of each record, of the policies and of the quotas, by its path.
    A hash stands for each body."""
    paths = ["/v1/policies", "/v1/quotas"]
    for record in nodes.until("/v1/records", node=node)["records"]:
        paths.append(f"/v1/scopes/{record['scope']}/keys/{record['key']}")
    state = {path: nodes.until(path, node=node) for path in paths}
    for answer in state.values():
        for volatile in ("at", "lease_left_ms"):
            answer.pop(volatile, None)
        if payload := answer.get("payload"):
            payload["body"] = hashlib.sha256(payload["body"].encode()).hexdigest()
    return state


def is_needed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out RocksDB's own logs and options: no build reads them, and they name the machine."""
    return None if Path(member.name).name.startswith(("LOG", "OPTIONS")) else member


def main(binary: str, release: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        with Nodes(binary, Path(folder), 3) as nodes:
            nodes.start("--bootstrap")
            nodes.until("/v1/policies", {"scope": "payouts", "steal": "manual"})
            nodes.until("/v1/quotas", {"scope_prefix": "mai", "records": 1000})
            write_records(nodes, "in-snapshot")
            for node in nodes.ids:
                nodes.until("/v1/cluster/snapshot", {}, node)
            write_records(nodes, "in-log")
            state = read_state(nodes)
            (release / "cluster.backup").unlink(missing_ok=True)
            nodes.run("backup", "save", release / "cluster.backup")
        with tarfile.open(release / "data.tar.gz", "w:gz") as archive:
            for node in nodes.ids:
                archive.add(f"{folder}/{node}", str(node), filter=is_needed)
    (release / "state.json").write_text(json.dumps(state, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
