"""Clusters of Tenure and of etcd over three regions, and a client in each region."""

import base64
import contextlib
import json
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Any, Self

from links import Links

REGIONS = ("eu", "us", "ap")


def until(what: str, look: Callable[[], object], limit: float = 60.0) -> float:
    """Returns the seconds until `look` is true."""
    began = time.monotonic()
    while time.monotonic() < began + limit:
        with contextlib.suppress(OSError, KeyError, HTTPException):
            if look():
                return time.monotonic() - began
        time.sleep(0.02)
    raise TimeoutError(f"not within {limit:.0f} s: {what}")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


@dataclass
class Node:
    id: int
    region: str
    http: str
    bound: str
    """Where it listens for peers."""
    peer: str
    """What its peers dial."""
    client: HTTPConnection

    @classmethod
    def of(cls, number: int, region: str, links: Links | None) -> Self:
        address, port = f"127.0.0.1:{free_port()}", free_port()
        peer = links.proxy(region, port) if links else port
        client = HTTPConnection(address, timeout=15)
        return cls(number, region, address, f"127.0.0.1:{port}", f"127.0.0.1:{peer}", client)

    def ask(self, path: str, body: object = None) -> Any:
        try:
            method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
            self.client.request(method, path, data)
            return json.load(self.client.getresponse())
        except Exception:
            self.client.close()
            raise


class Store(contextlib.ExitStack):
    """Runs within a `with` block, with a node for each of `voters`.

    The first leads when the block begins. Without `links`, they reach each other directly.
    """

    def __init__(self, program: str, links: Links | None, voters: Sequence[str]) -> None:
        super().__init__()
        self.program, self.links = program, links
        self.nodes = [Node.of(number, region, links) for number, region in enumerate(voters, 1)]
        self.leader = self.nodes[0]
        self.near = {node.region: node for node in reversed(self.nodes)}
        """The node that the client of each region asks."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as started:
            folder = started.enter_context(tempfile.TemporaryDirectory())
            for node in self.nodes:
                command = [
                    self.program,
                    *self.flags(node),
                    f"--data-dir={folder}/{node.id}",
                ]
                process = started.enter_context(
                    subprocess.Popen(command, stderr=subprocess.DEVNULL)
                )
                started.callback(process.kill)
                if self.links:
                    self.links.pids[process.pid] = node.region
            until(f"{self.program} leads in {self.leader.region}", self.lead)
            self.push(started.pop_all())
        return self

    def flags(self, node: Node) -> list[str]:
        raise NotImplementedError

    def lead(self) -> bool:
        """Asks the first node to lead. True if it does."""
        raise NotImplementedError

    def first_attempt(self, region: str, key: str) -> int | None:
        """The token, if the key was free."""
        raise NotImplementedError

    def complete(self, region: str, key: str, token: int | None) -> bool:
        raise NotImplementedError

    def duplicate(self, region: str, key: str) -> bool:
        raise NotImplementedError


class Tenure(Store):
    def __init__(
        self,
        program: str,
        links: Links | None,
        voters: Sequence[str],
        profile: str = "wan",
    ) -> None:
        super().__init__(program, links, voters)
        self.profile = profile

    def flags(self, node: Node) -> list[str]:
        return [
            *("server", f"--id={node.id}", f"--http={node.http}"),
            *(f"--rpc={node.peer}", f"--bind-rpc={node.bound}"),
            *(f"--region={node.region}", f"--profile={self.profile}"),
            *(f"--bootstrap={first.id}={first.http},{first.peer}" for first in self.nodes),
        ]

    def lead(self) -> bool:
        self.leader.ask("/v1/cluster/transfer", {"to": self.leader.id})
        return bool(self.acquire(self.leader.region, "start")["at"]["via"] == "leader")

    def acquire(self, region: str, key: str, **more: object) -> Any:
        return self.near[region].ask("/v1/acquire", {"scope": "wan", "key": key, **more})

    def first_attempt(self, region: str, key: str) -> int | None:
        answer = self.acquire(region, key)
        return int(answer["token"]) if answer["outcome"] == "acquired" else None

    def complete(self, region: str, key: str, token: int | None) -> bool:
        answer = self.near[region].ask("/v1/complete", {"scope": "wan", "key": key, "token": token})
        return bool(answer["outcome"] == "completed")

    def duplicate(self, region: str, key: str) -> bool:
        """True only if no frame has left the region for the answer, or the leader is there."""
        answer = self.acquire(region, key)
        return bool(answer["outcome"] == "replay" and answer["at"]["via"] != "forwarded")


class Etcd(Store):
    def flags(self, node: Node) -> list[str]:
        first = ",".join(f"n{first.id}=http://{first.peer}" for first in self.nodes)
        return [
            *(f"--name=n{node.id}", f"--initial-cluster={first}"),
            f"--listen-client-urls=http://{node.http}",
            f"--advertise-client-urls=http://{node.http}",
            f"--listen-peer-urls=http://{node.bound}",
            f"--initial-advertise-peer-urls=http://{node.peer}",
            *("--heartbeat-interval=150", "--election-timeout=1500"),
        ]

    def lead(self) -> bool:
        status = self.leader.ask("/v3/maintenance/status", {})
        wanted = status["header"]["member_id"]
        for node in self.nodes[1:]:
            node.ask("/v3/maintenance/transfer-leadership", {"targetID": wanted})
        return bool(status["leader"] == wanted)

    def _put_if_created_at(self, region: str, key: str, revision: int | None) -> int | None:
        key = base64.b64encode(key.encode()).decode()
        created = {"key": key, "target": "CREATE", "createRevision": revision}
        txn = {
            "compare": [created],
            "success": [{"requestPut": {"key": key, "value": key}}],
        }
        answer = self.near[region].ask("/v3/kv/txn", txn)
        return int(answer["header"]["revision"]) if answer.get("succeeded") else None

    def first_attempt(self, region: str, key: str) -> int | None:
        return self._put_if_created_at(region, key, 0)

    def complete(self, region: str, key: str, token: int | None) -> bool:
        return self._put_if_created_at(region, key, token) is not None

    def duplicate(self, region: str, key: str) -> bool:
        """A linearizable get."""
        key = base64.b64encode(key.encode()).decode()
        return "kvs" in self.near[region].ask("/v3/kv/range", {"key": key})
