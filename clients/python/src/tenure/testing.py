"""A cluster whose time and faults a test controls.

Production will pause a worker past its lease one day, lose an answer after the commit, and bring a
duplicate a minute late. A test can bring this about in milliseconds::

    from tenure.testing import Cluster

    with Cluster() as cluster, cluster.client() as client:
        paused = client.acquire("mail", "order-1", lease=30)
        cluster.advance(31)
        client.acquire("mail", "order-1")  # takes over

With pytest, the fixture ``tenure_cluster`` is such a cluster, new for each test. With
unittest or Django, derive the test case from :class:`ClusterTestCase`.

The cluster is the program ``tenure`` (``tenure dev --test``), from ``$TENURE_BIN``, the ``PATH``
or the package ``tenure-server``. Only its time moves: the clocks of its clients do not, nor do the
time limits of requests.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sysconfig
import unittest
import urllib.error
import urllib.request
from collections.abc import Sequence
from datetime import timedelta
from typing import Any, TypeVar, Union
from unittest import mock

from tenure import AsyncClient, Client
from tenure.clock import ClusterClock
from tenure.keeper import KEEPERS, Keeper
from tenure.route import Route

__all__ = ["Cluster", "ClusterTestCase"]

Seconds = Union[float, timedelta]
"""A duration: in seconds, or as a timedelta."""

AnyClient = TypeVar("AnyClient", Client, AsyncClient)

ANSWER = 60.0
"""How many seconds a call to the cluster may take. Elections fit."""


class Cluster:
    """A cluster that runs as long as its ``with`` block.

    ``nodes`` is 1 by default; faults of the leader need 3. ``binary`` is the path of the program.
    With ``manual_time``, time stands still until :meth:`advance` moves it.

    ``running`` has the HTTP addresses of a ``tenure dev --test`` to use instead of starting one.
    That cluster keeps running afterwards, with its records, clock and faults.
    """

    def __init__(
        self,
        *,
        nodes: int = 1,
        manual_time: bool = False,
        binary: str | None = None,
        running: str | Sequence[str] = (),
    ) -> None:
        self._running = running.replace(",", " ").split() if isinstance(running, str) else running
        self.command = [
            binary or ("tenure" if self._running else find_binary()),
            *("dev", "--test", "--exit-with-parent", "--output", "json"),
            *("--base-port", "0", "--nodes", str(nodes)),
        ]
        self.manual_time = manual_time
        self._attached = contextlib.ExitStack()
        self.endpoints: list[str] = []
        """The HTTP addresses of the nodes, for clients."""
        self.rpc_endpoints: list[str] = []
        """The nodes' RPC addresses, for the Rust client. Empty with ``running``."""

    def __enter__(self) -> Cluster:
        if self._running:
            self._join()
        else:
            self._start()
        if self.manual_time:
            self.call("POST", "clock", {"mode": "manual"})
        return self

    def _join(self) -> None:
        self.endpoints = list(self._running)
        try:
            self.call("GET", "faults")
        except (OSError, ValueError) as error:
            where = self.endpoints[0]
            raise RuntimeError(f"no `tenure dev --test` responds at {where}: {error}") from error

    def _start(self) -> None:
        # The cluster ends when its input is closed, and so however this process ends.
        self.process = subprocess.Popen(  # noqa: S603 - the program is the caller's choice
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        if not line:
            self.__exit__()
            raise RuntimeError(
                f"{self.command[0]} did not start a cluster: it has printed the reason"
            )
        nodes = json.loads(line)["nodes"]
        self.endpoints = [node["http"] for node in nodes]
        self.rpc_endpoints = [node["rpc"] for node in nodes]

    def __exit__(self, *_: object) -> None:
        for keeper in list(KEEPERS):
            # Otherwise the end of the process would wait for results that no node can take.
            if any(map(keeper.cluster.route.names, self.endpoints + self.rpc_endpoints)):
                keeper.give_up()
        self._attached.close()
        if self._running:
            return
        self.process.terminate()
        self.process.wait()
        for stream in (self.process.stdin, self.process.stdout):
            assert stream is not None
            stream.close()

    def client(self, **settings: Any) -> Client:
        """A client of this cluster. The settings are those of :class:`tenure.Client`."""
        # A CA or a credential in the environment is for another cluster.
        settings = {"ca": "", "credential": "", **settings}
        return Client(self.endpoints, **settings)

    def attach(self, client: AnyClient) -> AnyClient:
        """Makes a client that exists already, such as that of a module with ``@client.once``, use
        this cluster as long as it runs. Returns the client."""
        self._redirect(client._keeper)
        if isinstance(client, Client):
            self._attached.callback(client.close)
        return client

    def _redirect(self, keeper: Keeper) -> None:
        cluster = keeper.cluster
        self._attached.callback(vars(cluster).update, vars(cluster).copy())
        cluster.route = Route(self.endpoints, follow_leader=True, cluster_id=None)
        cluster.clock, cluster.tls, cluster.credential = ClusterClock(), None, None
        cluster.ca_file = None

    def advance(self, by: Seconds) -> int:
        """Moves the cluster's time forward, and returns it, in milliseconds. Leases run out.
        Requests that have waited for that, and duplicates that were delayed until then, are
        answered when this returns."""
        now: int = self.call("POST", "clock", {"advance_ms": milliseconds(by)})["at"]["now_ms"]
        return now

    def lose_request(self, op: str | None = None, **on: Any) -> int:
        """The connection breaks before the request arrives, and nothing happens.

        This and the methods after it add a fault, and return its id. ``op`` is the kind of request
        that meets it: acquire, complete, release, abandon, extend, get, wait, list, purge or erase.
        ``scope``, ``key`` and ``holder`` choose the records. After ``skip`` requests that pass
        unharmed, ``times`` requests meet the fault: 1 by default."""
        return self.fault("lose_request", op, **on)

    def lose_answer(self, op: str | None = None, **on: Any) -> int:
        """The request is carried out, and the connection breaks before its answer."""
        return self.fault("lose_answer", op, **on)

    def answer(self, code: str, op: str | None = None, **on: Any) -> int:
        """The caller gets the refusal with this code of the HTTP API, like ``no_leader``."""
        return self.fault({"answer": code}, op, **on)

    def delay(self, by: Seconds, op: str | None = None, **on: Any) -> int:
        """The request arrives late, by this much of the cluster's time."""
        return self.fault({"delay_ms": milliseconds(by)}, op, **on)

    def repeat_after(self, time: Seconds, op: str | None = None, **on: Any) -> int:
        """The request is carried out, and once more after this much of the cluster's time, as a
        duplicate that was stuck in the network."""
        return self.fault({"repeat_after_ms": milliseconds(time)}, op, **on)

    def steal(self, scope: str, key: str, op: str | None = None, **on: Any) -> int:
        """Another holder, ``test-thief``, has taken over the record before the next request for
        it."""
        return self.fault("steal", op, scope=scope, key=key, **on)

    def fault(self, do: object, op: str | None = None, **on: Any) -> int:
        """Adds a fault in the form of ``POST /v1/test/faults``, and returns its id."""
        counts: dict[str, Any] = {name: on.pop(name) for name in ("skip", "times") if name in on}
        body = {"on": {"op": op, **on}, "do": do, **counts}
        added: int = self.call("POST", "faults", body)["id"]
        return added

    def fired(self, fault: int) -> int:
        """How many requests have met the fault with this id."""
        armed = self.call("GET", "faults")["faults"]
        return sum(found["fired"] for found in armed if found["id"] == fault)

    def clear_faults(self) -> None:
        """Removes all faults."""
        self.call("DELETE", "faults")

    def crash_leader(self, back_after: Seconds = 1) -> int:
        """Cuts the power of the leader, and returns its id. It comes back without what was not
        synced."""
        return self.leader("crash", back_after)

    def leader(self, do: str, duration: Seconds = 1) -> int:
        """Does this to the leader, and returns its id: ``crash``, ``isolate``, ``pause`` or
        ``transfer``."""
        body = {"do": do, "for_ms": milliseconds(duration)}
        node: int = self.call("POST", "leader", body)["node"]
        return node

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Makes a call under ``/v1/test/``. A ``ValueError`` says what is wrong with it."""
        request = urllib.request.Request(
            f"http://{self.endpoints[0]}/v1/test/{path}",
            method=method,
            data=None if body is None else json.dumps(body).encode(),
        )
        # A proxy from the environment does not reach this machine's loopback.
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(request, timeout=ANSWER) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                problem = json.load(error)
            raise ValueError(problem["detail"]) from None


class ClusterTestCase(unittest.TestCase):
    """Gives each test a new cluster, so that tests which use one key do not share its record::

        class OrderTests(ClusterTestCase, django.test.TestCase): ...

    During a test, every existing client of the process uses ``self.tenure_cluster``, and so does a
    new client that reads ``TENURE_ENDPOINTS``.
    """

    tenure_cluster: Cluster

    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        # Unlike setUp, this also works for a subclass that does not call super().
        with Cluster() as cluster, mock.patch.dict(os.environ):
            self.tenure_cluster = cluster
            os.environ["TENURE_ENDPOINTS"] = ",".join(cluster.endpoints)
            for name in ("TENURE_CA", "TENURE_CREDENTIAL", "TENURE_CREDENTIAL_FILE"):
                os.environ.pop(name, None)
            for keeper in list(KEEPERS):
                cluster._redirect(keeper)
            return super().run(result)


def find_binary() -> str:
    """The path of the program ``tenure``."""
    binary = os.environ.get("TENURE_BIN") or shutil.which("tenure")
    # An editor may run the tests without activating the virtual environment.
    binary = binary or shutil.which("tenure", path=sysconfig.get_path("scripts"))
    if binary is None:
        raise FileNotFoundError(
            "the program tenure is not on the PATH: set TENURE_BIN, or install tenure-server"
        )
    return binary


def milliseconds(duration: Seconds) -> int:
    """A duration in whole milliseconds."""
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    return round(duration * 1000)
