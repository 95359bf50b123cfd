"""Clusters of Tenure and of etcd over three regions, and a client in each region."""

import base64
import contextlib
import json
import os
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Self

import disks
from harness.node import start_node
from harness.ports import free_port
from harness.processes import Process
from harness.waiting import polls
from links import Links

REGIONS = ("eu", "us", "ap")
FAILURES = (OSError, KeyError, HTTPException, json.JSONDecodeError)
"""What a request raises if it gets no response, or an error response without the expected field."""
IDLE = 2
"""Seconds after which an idle connection is replaced, because the server may have closed it."""


def until(what: str, look: Callable[[], object], limit: float = 60.0, pause: float = 0.02) -> float:
    """Waits until `look` returns something true, and returns how many seconds that took."""
    began = time.monotonic()
    for _ in polls(limit, pause):
        with contextlib.suppress(*FAILURES):
            if look():
                return time.monotonic() - began
    raise TimeoutError(f"not within {limit:.0f} s: {what}")


def output(*command: str, timeout: float | None = None) -> str:
    ran = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout)
    if ran.returncode != 0:
        raise OSError(f"{command[1]} failed: {ran.stderr.strip()}")
    return ran.stdout


@dataclass
class Node:
    id: int
    region: str
    http: str
    bound: str
    """The address at which the node listens for its peers."""
    peer: str
    """The address that its peers dial. With `Links`, it is that of a proxy."""
    timeout: float = 15
    disk_mb: int | None = None
    """If set, the node gets its own tmpfs of this size."""
    tls: ssl.SSLContext | None = None
    headers: dict[str, str] = field(default_factory=dict)
    launcher: Sequence[str] = ()
    """The command prefix that starts the node in its own network namespace."""
    told_http: str = ""
    """The HTTP address that the node advertises, if it differs from `http`."""
    _thread: threading.local = field(default_factory=threading.local)

    @classmethod
    def of(cls, number: int, region: str, links: Links | None) -> Self:
        address, port = f"127.0.0.1:{free_port()}", free_port()
        peer = links.proxy(region, port) if links else port
        return cls(number, region, address, f"127.0.0.1:{port}", f"127.0.0.1:{peer}")

    @property
    def advertised(self) -> str:
        return self.told_http or self.http

    def fetch(self, path: str, body: object = None) -> bytes:
        own = self._thread
        if time.monotonic() > getattr(own, "usable_until", 0):
            own.client = (
                HTTPSConnection(self.http, timeout=self.timeout, context=self.tls)
                if self.tls
                else HTTPConnection(self.http, timeout=self.timeout)
            )
        own.usable_until = 0
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        own.client.request(method, path, data, self.headers)
        answer: bytes = own.client.getresponse().read()
        own.usable_until = time.monotonic() + IDLE
        return answer

    def ask(self, path: str, body: object = None) -> Any:
        return json.loads(self.fetch(path, body))

    def metric(self, name: str) -> float:
        lines = self.fetch("/metrics").decode().splitlines()
        return float(dict(line.rsplit(" ", 1) for line in lines)[name])


class Store(contextlib.ExitStack):
    """A cluster that runs within a `with` block. `voters` has the region of each node.

    The first node is the leader when the block begins. Without `links`, the nodes reach each other
    directly, with no added latency.
    """

    def __init__(
        self, program: str, links: Links | None, voters: Sequence[str], profile: str = "wan"
    ) -> None:
        super().__init__()
        self.program, self.links, self.profile = program, links, profile
        self.variables: dict[str, str] = {}
        self.processes: dict[int, Process] = {}
        self.nodes = [Node.of(number, region, links) for number, region in enumerate(voters, 1)]
        self.leader = self.nodes[0]
        self.near = {node.region: node for node in reversed(self.nodes)}
        """For each region, the node to which that region's client sends its requests."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as started:
            self.folder = Path(started.enter_context(tempfile.TemporaryDirectory()))
            for node in self.nodes:
                if node.disk_mb:
                    started.enter_context(disks.small(self.folder_of(node), node.disk_mb))
            self._running = started.enter_context(contextlib.ExitStack())
            for node in self.nodes:
                self.start(node)
            try:
                until(f"{self.program} leads in {self.leader.region}", self._has_started)
            except TimeoutError as error:
                sys.exit("\n".join([f"bench: {error}", *map(self._stderr_of, self.nodes)]))
            self.push(started.pop_all())
        return self

    def _has_started(self) -> bool:
        for node in self.nodes:
            if (code := self.processes[node.id].poll()) is not None:
                sys.exit(f"bench: {self.program} has exited with {code}\n{self._stderr_of(node)}")
        return self.lead()

    def _log_of(self, node: Node) -> Path:
        return self.folder / f"{node.id}.log"

    def _stderr_of(self, node: Node) -> str:
        lines = self._log_of(node).read_text(errors="replace").splitlines()
        return "\n".join([f"The last lines of node {node.id}:", *lines[-20:]])

    def client_variables(self) -> dict[str, str]:
        """What its clients need in their environment."""
        return {}

    def folder_of(self, node: Node) -> Path:
        return self.folder / str(node.id)

    def start(self, node: Node) -> None:
        if self.links:
            self.links.marks[self.mark(node).encode()] = node.region
        flags = [*self.flags(node), f"--data-dir={self.folder_of(node)}"]
        process = self.spawn(node, flags, log=self._log_of(node), env=os.environ | self.variables)
        self.processes[node.id] = self._running.enter_context(process)

    def spawn(self, node: Node, flags: list[str], **options: Any) -> Process:
        return Process([*node.launcher, self.program, *flags], **options)

    def kill(self, node: Node) -> None:
        self.processes.pop(node.id).stop()

    def is_sick(self, witness: Node, node: Node) -> bool:
        """Whether `witness` reports `node` as unhealthy."""
        return False

    def leads(self, node: Node) -> bool:
        raise NotImplementedError

    def mark(self, node: Node) -> str:
        """Text in this node's handshake by which `Links` recognizes its connections."""
        raise NotImplementedError

    def flags(self, node: Node) -> list[str]:
        raise NotImplementedError

    def lead(self) -> bool:
        """Transfers leadership to the first node. Returns whether that node is the leader."""
        raise NotImplementedError

    def first_attempt(self, region: str, key: str) -> int | None:
        """Acquires the key. Returns the fencing token, or None if the key was taken."""
        raise NotImplementedError

    def complete(self, region: str, key: str, token: int | None, result: bytes = b"") -> bool:
        raise NotImplementedError

    def duplicate(self, region: str, key: str) -> bool:
        raise NotImplementedError


class Tenure(Store):
    def spawn(self, node: Node, flags: list[str], **options: Any) -> Process:
        return start_node(self.program, flags, launcher=node.launcher, **options)

    def endpoints(self) -> str:
        return "--endpoints=" + ",".join(node.bound for node in self.nodes)

    def cli(self, *arguments: str, timeout: float | None = None) -> str:
        return output(self.program, *arguments, self.endpoints(), timeout=timeout)

    def is_sick(self, witness: Node, node: Node) -> bool:
        members = (witness.ask("/v1/cluster").get("health") or {}).get("members", [])
        return any(it["id"] == node.id and it["condition"] != "healthy" for it in members)

    def leads(self, node: Node) -> bool:
        return node.metric("tenure_leads") == 1

    def mark(self, node: Node) -> str:
        return f'"node_id":{node.id},'

    def flags(self, node: Node) -> list[str]:
        first = [f"--bootstrap={it.id}={it.advertised},{it.peer}" for it in self.nodes]
        return [
            *(f"--id={node.id}", f"--http={node.advertised}", f"--bind-http={node.http}"),
            *(f"--rpc={node.peer}", f"--bind-rpc={node.bound}"),
            *(f"--region={node.region}", f"--profile={self.profile}"),
            *(first if node in self.nodes else [f"--join=http://{self.leader.http}"]),
        ]

    def lead(self) -> bool:
        # Open nodes on loopback, older builds and a cluster that exists refuse this.
        self.leader.ask("/v1/cluster/create", {})
        self.leader.ask("/v1/cluster/transfer", {"to": self.leader.id})
        return bool(self.acquire(self.leader.region, "start")["at"]["via"] == "leader")

    def acquire(self, region: str, key: str, **more: object) -> Any:
        return self.near[region].ask("/v1/acquire", {"scope": "wan", "key": key, **more})

    def first_attempt(self, region: str, key: str) -> int | None:
        answer = self.acquire(region, key)
        return int(answer["token"]) if answer["outcome"] == "acquired" else None

    def complete(self, region: str, key: str, token: int | None, result: bytes = b"") -> bool:
        command: dict[str, object] = {"scope": "wan", "key": key, "token": token}
        if result:
            command["payload"] = {"body": base64.b64encode(result).decode()}
        answer = self.near[region].ask("/v1/complete", command)
        return bool(answer["outcome"] == "completed")

    def duplicate(self, region: str, key: str) -> bool:
        """Whether the region's own node replayed the result, without forwarding the request."""
        answer = self.acquire(region, key)
        return bool(answer["outcome"] == "replay" and answer["at"]["via"] != "forwarded")


class Etcd(Store):
    def mark(self, node: Node) -> str:
        return f"X-Peerurls: http://{node.peer}\r"

    def flags(self, node: Node) -> list[str]:
        wan = ["--heartbeat-interval=150", "--election-timeout=1500"]
        first = ",".join(f"n{first.id}=http://{first.peer}" for first in self.nodes)
        return [
            *(f"--name=n{node.id}", f"--initial-cluster={first}"),
            f"--listen-client-urls=http://{node.http}",
            f"--advertise-client-urls=http://{node.http}",
            f"--listen-peer-urls=http://{node.bound}",
            f"--initial-advertise-peer-urls=http://{node.peer}",
            *(wan if self.profile == "wan" else []),
        ]

    def leads(self, node: Node) -> bool:
        return node.metric("etcd_server_is_leader") == 1

    def lead(self) -> bool:
        status = self.leader.ask("/v3/maintenance/status", {})
        wanted = status["header"]["member_id"]
        for node in self.nodes[1:]:
            node.ask("/v3/maintenance/transfer-leadership", {"targetID": wanted})
        return bool(status["leader"] == wanted)

    def _put_if_created_at(
        self, region: str, key: str, revision: int | None, value: bytes = b""
    ) -> int | None:
        key = base64.b64encode(key.encode()).decode()
        created = {"key": key, "target": "CREATE", "createRevision": revision}
        txn = {
            "compare": [created],
            "success": [
                {"requestPut": {"key": key, "value": base64.b64encode(value).decode() or key}}
            ],
        }
        answer = self.near[region].ask("/v3/kv/txn", txn)
        return int(answer["header"]["revision"]) if answer.get("succeeded") else None

    def first_attempt(self, region: str, key: str) -> int | None:
        return self._put_if_created_at(region, key, 0)

    def complete(self, region: str, key: str, token: int | None, result: bytes = b"") -> bool:
        return self._put_if_created_at(region, key, token, result) is not None

    def duplicate(self, region: str, key: str) -> bool:
        """A linearizable get."""
        key = base64.b64encode(key.encode()).decode()
        return "kvs" in self.near[region].ask("/v3/kv/range", {"key": key})
