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
from typing import Any
from unittest import mock

from tenure import AsyncClient, Client
from tenure._internal.call.route import Route
from tenure._internal.lease.background import MANAGERS, LeaseManager
from tenure.clock import ClusterClock

__all__ = ["Cluster", "ClusterTestCase"]

Seconds = float | timedelta
"""A duration: in seconds, or as a timedelta."""


ANSWER = 60.0
"""How many seconds a call to the cluster may take. Elections fit."""


class Cluster:
    """A real Tenure cluster for tests, with a clock and faults that the test controls. As a context
    manager, it starts ``tenure dev --test`` in a subprocess, and stops it on exit.

    ``nodes`` is the number of nodes: leader faults need 3. ``binary`` is the path of ``tenure``,
    which by default comes from TENURE_BIN, the PATH or the package ``tenure-server``. With
    ``manual_time``, the cluster's clock moves only when you call :meth:`advance`.

    To use a ``tenure dev --test`` that is already running, pass its HTTP addresses as ``running``.
    ``nodes`` and ``binary`` are then ignored. That cluster is never reset or stopped, and keeps its
    records, clock and faults.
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
        if self._running:
            self._attached.close()
            return
        for manager in list(MANAGERS):
            # Otherwise the end of the process would wait for results that no node can take.
            if any(map(manager.cluster.route.names, self.endpoints + self.rpc_endpoints)):
                manager.give_up()
        self._attached.close()
        self.process.terminate()
        self.process.wait()
        for stream in (self.process.stdin, self.process.stdout):
            assert stream is not None
            stream.close()

    def client(self, **settings: Any) -> Client:
        """Returns a new :class:`tenure.Client` for this test cluster. ``settings`` are keyword
        arguments for its constructor. A CA or credential in the environment is ignored."""
        # A CA or a credential in the environment is for another cluster.
        settings = {"ca": "", "credential": "", **settings}
        return Client(self.endpoints, **settings)

    def attach[AnyClient: (Client, AsyncClient)](self, client: AnyClient) -> AnyClient:
        """Redirects an existing client, such as your application's module-level client, to this
        test cluster until the cluster's ``with`` block ends. Returns the same client."""
        self._redirect(client._keeper)
        if isinstance(client, Client):
            self._attached.callback(client.close)
        return client

    def _redirect(self, manager: LeaseManager) -> None:
        cluster = manager.cluster
        self._attached.callback(vars(cluster).update, vars(cluster).copy())
        cluster.route = Route(self.endpoints, follow_leader=True, cluster_id=None)
        cluster.clock, cluster.tls, cluster.credential = ClusterClock(), None, None
        cluster.ca_file = None

    def advance(self, by: Seconds) -> int:
        """Moves the test cluster's clock forward by ``by`` seconds, which expires leases and TTLs
        without sleeping. Returns the new cluster time in milliseconds, after the requests that were
        waiting or delayed until then have been processed. The clients' clocks do not move."""
        now: int = self.call("POST", "clock", {"advance_ms": milliseconds(by)})["at"]["now_ms"]
        return now

    def lose_request(self, op: str | None = None, **on: Any) -> int:
        """Injects a fault: the connection breaks before the next matching request arrives, so the
        request has no effect. Returns the fault's ID, for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "acquire". ``on`` takes the filters
        ``scope``, ``key`` and ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault("lose_request", op, **on)

    def lose_answer(self, op: str | None = None, **on: Any) -> int:
        """Injects a fault: the next matching request takes effect, but the connection breaks before
        the response arrives. Returns the fault's ID, for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "complete". ``on`` takes the filters
        ``scope``, ``key`` and ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault("lose_answer", op, **on)

    def answer(self, code: str, op: str | None = None, **on: Any) -> int:
        """Injects a fault: the next matching request gets the HTTP API error ``code``, such as
        "no_leader", as its response. For a code with an unknown outcome, such as "outcome_unknown",
        the request takes effect first. A code that only some operations return, such as
        "lease_lost", requires ``op``. An invalid code raises ValueError. Returns the fault's ID,
        for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "acquire". ``on`` takes the filters
        ``scope``, ``key`` and ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault({"answer": code}, op, **on)

    def delay(self, by: Seconds, op: str | None = None, **on: Any) -> int:
        """Injects a fault: the next matching request is processed only after ``by`` seconds of
        cluster time, which :meth:`advance` can skip. Returns the fault's ID, for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "complete". ``on`` takes the filters
        ``scope``, ``key`` and ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault({"delay_ms": milliseconds(by)}, op, **on)

    def repeat_after(self, time: Seconds, op: str | None = None, **on: Any) -> int:
        """Injects a fault: the next matching request is processed normally, and again after
        ``time`` seconds of cluster time, like a duplicate that the network delayed. Returns the
        fault's ID, for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "acquire". ``on`` takes the filters
        ``scope``, ``key`` and ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault({"repeat_after_ms": milliseconds(time)}, op, **on)

    def steal(self, scope: str, key: str, op: str | None = None, **on: Any) -> int:
        """Injects a fault: just before the next request for this scope and key, another holder
        named ``test-thief`` takes over the record, so the current holder loses its lease. If there
        is no record yet, ``test-thief`` acquires it. A complete record is unchanged. Returns the
        fault's ID, for :meth:`fired`.

        ``op`` restricts the fault to one operation, such as "complete". ``on`` takes the filter
        ``holder``, and the counts ``skip`` and ``times``: see :meth:`fault`.
        """
        return self.fault("steal", op, scope=scope, key=key, **on)

    def fault(self, do: object, op: str | None = None, **on: Any) -> int:
        """Injects a fault into matching requests, and returns its ID, for :meth:`fired`. ``do`` is
        the fault as ``POST /v1/test/faults`` takes it, such as ``"lose_answer"`` or ``{"delay_ms":
        500}``.

        ``op`` is the operation to match: "acquire", "complete", "release", "abandon", "extend",
        "get", "wait", "list", "purge" or "erase". None matches any. The keyword arguments
        ``scope``, ``key`` and ``holder`` narrow the match. The first ``skip`` matching requests (0
        by default) pass normally, and the next ``times`` requests (1 by default) get the fault.
        Each command of a batch counts as a request, but a loss or a delay affects its whole batch.
        """
        counts: dict[str, Any] = {name: on.pop(name) for name in ("skip", "times") if name in on}
        body = {"on": {"op": op, **on}, "do": do, **counts}
        added: int = self.call("POST", "faults", body)["id"]
        return added

    def fired(self, fault: int) -> int:
        """Returns the number of requests into which a fault has been injected so far. ``fault`` is
        the ID that a method such as :meth:`lose_answer` returned. The number is 0 after
        :meth:`clear_faults`."""
        armed = self.call("GET", "faults")["faults"]
        return sum(found["fired"] for found in armed if found["id"] == fault)

    def clear_faults(self) -> None:
        """Removes all request faults from the test cluster, including those of other tests that
        share it. It does not end a leader fault, such as :meth:`crash_leader`, which ends by
        itself."""
        self.call("DELETE", "faults")

    def crash_leader(self, back_after: Seconds = 1) -> int:
        """Simulates a power failure of the leader, and returns its node ID without waiting for a
        new leader or the recovery. The node restarts after ``back_after`` seconds of real time (at
        most 10 minutes), without the writes that it had not synced to disk. Raises ValueError
        unless the cluster has at least 3 nodes."""
        return self.leader("crash", back_after)

    def leader(self, do: str, duration: Seconds = 1) -> int:
        """Injects a fault into the current leader, and returns its node ID without waiting for the
        cluster to recover. ``do`` is "crash" (a power failure), "isolate" (a network partition from
        the other nodes) or "pause" (a frozen process), which end after ``duration`` seconds of real
        time (at most 10 minutes), or "transfer" (another node becomes the leader). Raises
        ValueError unless the cluster has at least 3 nodes."""
        body = {"do": do, "for_ms": milliseconds(duration)}
        node: int = self.call("POST", "leader", body)["node"]
        return node

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends an HTTP request to the test cluster's control API at ``/v1/test/{path}``, with
        ``body`` as JSON (None sends no body), and returns the parsed response. Raises ValueError
        with the server's message if the response is an error."""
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
    """A ``unittest`` base class that starts a new Tenure cluster for each test, so that tests which
    use the same key do not share its record. List it first among the base classes::

        class OrderTests(ClusterTestCase, django.test.TestCase): ...

    During a test, every existing client in the process uses ``self.tenure_cluster``, and so does a
    new client that reads ``TENURE_ENDPOINTS``.
    """

    tenure_cluster: Cluster
    """The cluster of the running test. Use it to move the clock and to inject faults."""

    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        # Unlike setUp, this also works for a subclass that does not call super().
        """Runs one test with a new Tenure cluster. Until the test ends, the existing clients in the
        process use that cluster, and so do new clients that read ``TENURE_ENDPOINTS``. The test
        runner calls this method."""
        with Cluster() as cluster, mock.patch.dict(os.environ):
            self.tenure_cluster = cluster
            os.environ["TENURE_ENDPOINTS"] = ",".join(cluster.endpoints)
            for name in ("TENURE_CA", "TENURE_CREDENTIAL", "TENURE_CREDENTIAL_FILE"):
                os.environ.pop(name, None)
            for manager in list(MANAGERS):
                cluster._redirect(manager)
            return super().run(result)


def find_binary() -> str:
    """Returns the path of the ``tenure`` executable, from TENURE_BIN, the PATH or the package
    ``tenure-server``. Raises FileNotFoundError if there is none."""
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
