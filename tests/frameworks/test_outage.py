"""Seeded outages, for each application with and without the fallback.

All instances reach one node through one relay, so they see the same schedule at the same time.
"""

import json
import os
import random
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

import caller
from harness.cluster import Cluster
from harness.ports import free_address, listens
from harness.processes import Process
from harness.relay import Relay
from harness.sql import Database
from harness.waiting import START_UP, wait_for
from rig import FOLDER, GUNICORN, start
from tenure.idempotency import scope_of

COMMANDS = {
    "django": [*GUNICORN, "--threads=64", "outage_django:application"],
    "fastapi": [sys.executable, "python/outage_fastapi.py"],
    "express": ["node", "typescript/build/main.js", "outage"],
    "spring": ["spring/run", "outage"],
}
IS_SHORT = bool(os.environ.get("TENURE_TEST_SHORT"))
SEED = int(os.environ.get("TENURE_OUTAGE_SEED", "1"))
DRAWS = int(os.environ.get("TENURE_OUTAGES", "2" if IS_SHORT else "6"))
TIMEOUT = 10.0
"""The clients' timeout, in seconds."""
NOTICE = 4.0
"""How long after that timeout an application may take to notice that the outage is long."""
CATCH_UP = 1.0
"""An outage that ends less than this before the timeout may look long to an application."""
AT_ONCE = TIMEOUT / 2
"""A request that waits for the cluster takes twice as long, and a busy machine much less."""
LIMIT = 4

pytestmark = pytest.mark.xdist_group("outage")


@dataclass(frozen=True)
class Outage:
    seconds: float
    is_frozen: bool
    """Whether the node is silent. Otherwise it ends each connection."""
    burst: int
    mails: int
    """How many requests of a burst call ``once``."""
    hold_ms: int


def draw(number: int) -> Outage:
    """Every second outage is shorter than the timeout."""
    chance = random.Random(f"{SEED}/{number}")
    ranges = (
        [(2.0, 3.0), (TIMEOUT + NOTICE,) * 2] if IS_SHORT else [(0.5, TIMEOUT), (TIMEOUT, 30.0)]
    )
    seconds = chance.uniform(*ranges[number % 2])
    burst = chance.randint(LIMIT + 2 if IS_SHORT else LIMIT - 1, 3 * LIMIT)
    mails, hold_ms = chance.choice([0, 1, burst // 2, burst]), chance.choice([100, 500, 1500])
    return Outage(round(seconds, 1), chance.random() < 0.5, burst, mails, hold_ms)


class Link(Relay):
    is_cut = False

    def _connect(self, caller: socket.socket) -> None:
        # A relay keeps its sockets until its end, and clients reconnect thousands of times.
        if self.is_cut:
            caller.close()
        else:
            super()._connect(caller)

    def forwards(self, data: bytes, is_request: bool) -> bool:
        return not self.is_cut


@dataclass(frozen=True)
class Instance:
    name: str
    falls_back: bool
    address: str

    @property
    def service(self) -> str:
        return f"{self.name}-{'on' if self.falls_back else 'off'}"


@dataclass(frozen=True)
class Exchange:
    instance: Instance
    target: str
    key: str
    answer: caller.Answer
    seconds: float


class Stage:
    def __init__(self, stack: ExitStack, names: list[str]) -> None:
        self._cluster = cluster = Cluster(os.environ["TENURE_BIN"])
        stack.callback(cluster.stop)
        # A grant whose response came too late must expire.
        cluster.post("test/clock", {"mode": "real"})
        self.database = Database("postgresql")
        stack.callback(self.database.close)
        self.link = Link(cluster.http[0])
        stack.callback(self.link.close)
        self.instances = [Instance(n, on, free_address()) for n in names for on in (True, False)]
        self.falling_back = [one for one in self.instances if one.falls_back]
        processes = [self._start(stack, one) for one in self.instances]
        for one, process in zip(self.instances, processes):
            wait_for(
                lambda one=one, process=process: process.poll() is not None or listens(one.address),  # type: ignore[misc]
                "it listens",
                START_UP,
            )
            assert process.poll() is None, f"{one.service} has exited"
        self._callers = stack.enter_context(ThreadPoolExecutor(256))
        self.sent: list[Future[Exchange]] = []

    def _start(self, stack: ExitStack, instance: Instance) -> Process:
        variables = {n: v for n, v in os.environ.items() if not n.startswith("TENURE_")} | {
            "PORT": instance.address.rpartition(":")[2],
            "TENURE_ENDPOINTS": self.link.address,
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.database.port),
            "PGUSER": "tenure",
            "PGDATABASE": self.database.name,
            "SERVICE": instance.service,
            "CLIENT_TIMEOUT_MS": str(round(TIMEOUT * 1000)),
            "FALLBACK": "on" if instance.falls_back else "off",
            "FALLBACK_LIMIT": str(LIMIT),
            "NODE_ENV": "production",
            "PYTHONPATH": str(FOLDER.parents[2] / "clients/python/src"),
            "GUNICORN_CMD_ARGS": f"--bind={instance.address}",
        }
        return stack.enter_context(start(COMMANDS[instance.name], variables))

    def post(self, instance: Instance, target: str, key: str) -> Future[Exchange]:
        def exchange() -> Exchange:
            began = time.monotonic()
            answer = caller.post(instance.address, target, key)
            return Exchange(instance, target, key, answer, time.monotonic() - began)

        return self._callers.submit(exchange)

    def burst(self, instances: list[Instance], targets: list[str]) -> list[Future[Exchange]]:
        """Sends the same requests, with new keys, to each instance."""
        keyed = [(target, caller.new_key()) for target in targets]
        sent = [self.post(one, *request) for request in keyed for one in instances]
        self.sent += sent
        return sent

    def await_health(self) -> None:
        """During the cooldown of the last outage, an instance would not notice the next one."""

        def is_healthy(one: Instance) -> bool:
            key = caller.new_key()
            status = self.post(one, "/mail?hold=0", key).result().answer.status
            return status == 201 and bool(self._cluster.get(scope_of(one.service, "ada"), key))

        for one in self.instances:
            wait_for(lambda one=one: is_healthy(one), f"{one.service} gets leases")  # type: ignore[misc]


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    wanted = (os.environ.get("TENURE_APPS") or ",".join(COMMANDS)).split(",")
    if "django" in wanted:
        wanted.append("fastapi")
    if not (names := [name for name in COMMANDS if name in wanted]):
        pytest.skip("none of its applications is in TENURE_APPS")
    with ExitStack() as stack:
        yield Stage(stack, names)


def results(sent: list[Future[Exchange]]) -> list[Exchange]:
    return [one.result() for one in sent]


def pause_until(moment: float) -> None:
    """The length of an outage is this test's input."""
    time.sleep(max(0.0, moment - time.monotonic()))


def check_no_worse(exchanges: list[Exchange]) -> None:
    succeeded = {
        (one.instance.name, one.key)
        for one in exchanges
        if one.answer.status == 201 and not one.instance.falls_back
    }
    worse = [
        one
        for one in exchanges
        if one.answer.status != 201 and (one.instance.name, one.key) in succeeded
    ]
    assert not worse, "only without the fallback:\n" + "\n".join(map(str, worse))


def check_not_tied_up(stage: Stage) -> None:
    for one in results(stage.burst(stage.falling_back, ["/mail?hold=0"] * 3 * LIMIT)):
        assert one.answer.status >= 500, one
        assert one.seconds < AT_ONCE, one

    # If a request beyond the limit waited for a place, it would succeed.
    exchanges = results(stage.burst(stage.falling_back, ["/orders?hold=2000"] * 3 * LIMIT))
    for instance in stage.falling_back:
        statuses = Counter(one.answer.status for one in exchanges if one.instance == instance)
        assert statuses.keys() == {201, 503}, (instance, statuses)
    assert not [one for one in exchanges if one.answer.status == 503 and one.seconds >= AT_ONCE]


def check_one_row_per_key(stage: Stage, exchanges: list[Exchange]) -> None:
    """Each request is retried until it succeeds, and every success names the only row."""
    seen, open_ones = list(exchanges), exchanges

    def retry() -> bool:
        nonlocal open_ones
        retries = results([stage.post(one.instance, one.target, one.key) for one in open_ones])
        seen.extend(retries)
        open_ones = [one for one in retries if one.answer.status != 201]
        return not open_ones

    wait_for(retry, "each retry has succeeded", START_UP)
    rows: dict[tuple[str, str], list[str]] = {}
    for service, key, value in stage.database.run("SELECT scope, name, value FROM effects"):
        rows.setdefault((service, key), []).append(value)
    for one in seen:
        if one.answer.status == 201:
            assert rows[one.instance.service, one.key] == [json.loads(one.answer.body)["value"]]


@pytest.mark.parametrize("outage", [draw(number) for number in range(DRAWS)], ids=str)
def test_the_fallback_is_never_worse(stage: Stage, outage: Outage) -> None:
    routes = ["mail"] * outage.mails + ["orders"] * (outage.burst - outage.mails)
    targets = [f"/{route}?hold={outage.hold_ms}" for route in routes]
    stage.await_health()
    stage.sent, began = [], time.monotonic()
    try:
        stage.link.is_cut = not outage.is_frozen
        stage.link.freeze() if outage.is_frozen else stage.link.cut()
        first = stage.burst(stage.instances, targets)
        if outage.seconds >= TIMEOUT + NOTICE:
            # The requests that began before the outage was long end with their own timeouts.
            results(first)
            pause_until(began + TIMEOUT + NOTICE)
            try:
                check_not_tied_up(stage)
            except AssertionError:
                # On CI's busy machine, an application may notice the outage late.
                if not IS_SHORT:
                    raise
                check_not_tied_up(stage)
        pause_until(began + outage.seconds)
    finally:
        stage.link.is_cut = False
        stage.link.thaw()
    # On a busy machine, the relay and the applications take a while to catch up.
    caller.post(stage.link.address, "/livez", "none")
    is_short = time.monotonic() - began < TIMEOUT - CATCH_UP
    if is_short:
        stage.burst(stage.instances, targets)
    exchanges = results(stage.sent)
    if is_short:
        check_no_worse(exchanges)
    check_one_row_per_key(stage, exchanges)
