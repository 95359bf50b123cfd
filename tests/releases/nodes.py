"""Nodes of any build, as processes on loopback."""

import hashlib
import json
import os
import ssl
import subprocess
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

from harness.node import free_addresses, identity_flags, member_flags, start_node
from harness.waiting import polls, wait_for

PATIENCE = 60
"""Seconds until a cluster must serve."""
CLUSTER_ID = "stored"
"""The ID of each secured cluster, so that new certificates fit a stored data directory."""


def id_and_hash(credential: str) -> tuple[str, str]:
    """What a cluster stores of a credential: its ID, and the SHA-256 of its secret."""
    _, name, secret = credential.split("_")
    return name, hashlib.sha256(secret.encode()).hexdigest()


class Nodes(ExitStack):
    """Nodes with the data directories ``folder/1`` and so on. Leaving the block kills them.

    With ``admin``, the nodes are secured by new certificates, and requests carry that credential.
    """

    def __init__(self, binary: str, folder: Path, count: int, admin: str | None = None) -> None:
        super().__init__()
        self.binary, self.folder, self.admin = binary, folder, admin
        self.ids = range(1, count + 1)
        self.addresses = free_addresses(count)
        self.settings: dict[int, list[str]] = {node: [] for node in self.ids}
        """Further flags of each node."""
        if admin is not None:
            self._secure()

    def _secure(self) -> None:
        self._keys = Path(self.enter_context(tempfile.TemporaryDirectory()), "keys")
        init = [self.binary, "init", f"--out={self._keys}", f"--cluster-id={CLUSTER_ID}"]
        members = member_flags(self.addresses, "--node")
        subprocess.run([*init, *members], check=True, stdout=subprocess.DEVNULL)
        for node, flags in self.settings.items():
            own = self._keys / f"node-{node}"
            flags += [f"--cluster-id={CLUSTER_ID}", f"--tls-ca={self._keys}/ca.crt"]
            flags += [f"--tls-cert={own}/node.crt", f"--tls-key={own}/node.key"]
            flags += [f"--admin-socket={own}/admin.sock"]

    def flags(self, node: int) -> list[str]:
        """The id, addresses and directory of a node."""
        return identity_flags(node, self.addresses, f"{self.folder}/{node}")

    def spawn(self, members_as: str, node: int) -> None:
        """Starts one node. ``members_as`` is --bootstrap or --peer."""
        members = dict(self.addresses)
        flags = ["--log-level=error", *self.flags(node), *self.settings[node]]
        if members_as == "--peer":
            del members[node]
        elif self.admin is not None:
            flags.append("--first-admin=" + ":".join(id_and_hash(self.admin)))
        self.enter_context(start_node(self.binary, flags + member_flags(members, members_as)))

    def start(self, members_as: str, only: Iterable[int] = ()) -> None:
        """Starts all nodes or ``only`` some, and waits for a leader."""
        started = list(only or self.ids)
        for node in started:
            self.spawn(members_as, node)
        if members_as == "--bootstrap" and self.admin is not None:
            # Builds before 0.11.0 need no order, and do not know this route.
            wait_for(
                lambda: self.send("/v1/cluster/create", {})[0] != HTTPStatus.TOO_MANY_REQUESTS,
                "the cluster is created",
                PATIENCE,
                ignoring=(ConnectionError,),
            )
        for node in started:
            self.until("/readyz", node=node)

    def _connect(self, node: int) -> HTTPConnection:
        address = self.addresses[node][0]
        if self.admin is None:
            return HTTPConnection(address, timeout=PATIENCE)
        tls = ssl.create_default_context(cafile=self._keys / "ca.crt")
        return HTTPSConnection(address, timeout=PATIENCE, context=tls)

    def send(
        self, path: str, body: object = None, node: int = 1, method: str = "", credential: str = ""
    ) -> tuple[int, Any]:
        """The status and the JSON of a response. The default method is GET, or POST with a body."""
        headers = {"Authorization": f"Bearer {credential or self.admin}"} if self.admin else {}
        with closing(self._connect(node)) as connection:
            if body is None:
                connection.request(method or "GET", path, headers=headers)
            else:
                connection.request(method or "POST", path, json.dumps(body), headers)
            answer = connection.getresponse()
            is_json = "json" in answer.getheader("content-type", "")
            return answer.status, json.load(answer) if is_json else None

    def until(
        self, path: str, body: object = None, node: int = 1, status: int = 200, **options: str
    ) -> Any:
        """Repeats a request while the cluster is unavailable. The response must have ``status``."""
        found, answer = 0, None
        for _ in polls(PATIENCE):
            with suppress(ConnectionError):
                found, answer = self.send(path, body, node, **options)
                if found == status:
                    return answer
                # A node refuses a credential until it has applied the credential's creation.
                if found < 500 and found != 401:
                    break
        raise AssertionError(f"{path} on node {node}: {found} instead of {status}: {answer}")

    def run(self, *arguments: str | Path) -> None:
        """Runs a command of the binary against node 1."""
        command = [self.binary, *map(str, arguments), f"--endpoints={self.addresses[1][0]}"]
        access = (
            {"TENURE_CREDENTIAL": self.admin, "TENURE_CA": f"{self._keys}/ca.crt"}
            if self.admin
            else {}
        )
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=os.environ | access)
