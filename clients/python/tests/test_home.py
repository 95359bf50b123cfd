"""When a client with a region stays at its home node, leaves it, and returns."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import Any, Callable

import pytest

from cluster import PATIENCE, wait_for
from scripted import AT
from served import ANSWERS, HttpPort, served
from tenure import Client, clock
from tenure._internal.call.home import Home

UNKNOWN = 504, {"code": "outcome_unknown", "outcome": "unknown", "at": AT}
NO_LEADER = 503, {"code": "no_leader", "outcome": "refused"}


class Regional(HttpPort):
    """Calls the next of ``before_completes`` before it responds to a complete."""

    def __init__(self, region: str) -> None:
        super().__init__()
        self.headers = {"X-Tenure-Region": region, "X-Tenure-Leader": "old:1"}
        self.answers["/livez"] = 200, {}
        self.before_completes: list[Callable[[], object]] = []
        self.responds = threading.Event()
        self.responds.set()

    def before_response(self, path: str, connection: object) -> None:
        self.responds.wait(PATIENCE)
        if path == "/v1/complete":
            self.answers[path] = ANSWERS[path]
            if self.before_completes:
                self.before_completes.pop(0)()

    def fail(self, answer: tuple[int, dict[str, Any]], leader: str) -> None:
        def change() -> None:
            self.answers["/v1/complete"], self.headers["X-Tenure-Leader"] = answer, leader

        self.before_completes.append(change)

    def count(self, path: str = "/v1/complete") -> int:
        return self.seen.count((path, None))


class World:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.abroad, self.home = Regional("us"), Regional("eu")
        endpoints = [stack.enter_context(served(it)) for it in (self.abroad, self.home)]
        stack.callback(self.abroad.responds.set)
        stack.callback(self.home.responds.set)
        client = Client(
            endpoints,
            region="eu",
            follow_leader=False,
            timeout=60,
            send_timeout=60,
            dial_timeout=60,
        )
        self.client = stack.enter_context(client)

    def complete(self) -> tuple[int, int]:
        """How many sends it took at home and abroad."""
        home, abroad = self.home.count(), self.abroad.count()
        self.client.complete("s", "k", 7)
        return self.home.count() - home, self.abroad.count() - abroad


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    # On a busy machine, the home node could miss the time of its probe.
    monkeypatch.setattr("tenure._internal.call.delivery.PROBE", PATIENCE)
    with contextlib.ExitStack() as stack:
        yield World(stack)


def test_a_new_client_does_not_wait_for_a_node_abroad(world: World) -> None:
    world.abroad.responds.clear()
    assert world.complete() == (1, 0)
    assert len(world.client._cluster.route.home.probes) == 1


def test_an_extend_does_not_spend_its_lease_on_the_search(world: World) -> None:
    world.home.responds.clear()
    world.client.extend("s", "k", 7, 3)
    assert world.abroad.count("/v1/extend") == 1
    assert world.client._cluster.route.home.is_awaited()


@pytest.mark.parametrize("leader", ["new:1", ""])
def test_an_unknown_outcome_after_a_leader_change_is_retried_at_home(
    world: World, leader: str
) -> None:
    world.complete()
    world.home.fail(UNKNOWN, leader)
    assert [world.complete(), world.complete()] == [(2, 0), (1, 0)]


def test_a_node_that_times_out_with_the_same_leader_is_left(world: World) -> None:
    """It may be cut off from a new leader, and not know it."""
    world.complete()
    world.abroad.headers["X-Tenure-Leader"] = "new:1"
    world.home.fail(UNKNOWN, "old:1")
    assert world.complete() == (1, 1)
    assert world.client._cluster.route.home.node is None


@pytest.mark.parametrize(("leader", "sends"), [("", (1, 1)), ("new:1", (2, 0))])
def test_after_the_timeout_of_home_only_a_new_leader_earns_it_a_retry(
    world: World, monkeypatch: pytest.MonkeyPatch, leader: str, sends: tuple[int, int]
) -> None:
    """A node that is cut off names no leader, and would hold the retry for as long again."""

    def time_out() -> None:
        monkeypatch.setattr(clock, "monotonic", lambda: monotonic() + 3)
        fail()

    world.complete()
    world.home.fail(UNKNOWN, leader)
    monotonic, fail = clock.monotonic, world.home.before_completes.pop()
    world.home.before_completes.append(time_out)
    assert world.complete() == sends


def test_a_request_is_retried_at_home_only_once(world: World) -> None:
    world.complete()
    world.home.fail(UNKNOWN, "new:1")
    world.home.fail(UNKNOWN, "newer:1")
    assert world.complete() == (2, 1)


def test_a_request_that_hangs_after_a_leader_change_is_resent_but_home_stays_home(
    world: World,
) -> None:
    def change_leader() -> None:
        changed_at.append(clock.monotonic())
        for node in (world.home, world.abroad):
            node.headers["X-Tenure-Leader"] = "new:1"
        wait_for(world.abroad.count, "the resend")

    changed_at: list[float] = []
    world.complete()
    world.home.before_completes.append(change_leader)
    assert world.complete() == (1, 1)
    assert clock.monotonic() - changed_at[0] > 1
    assert world.complete() == (1, 0)


def test_a_node_that_is_cut_off_is_used_again_once_it_names_a_leader(world: World) -> None:
    world.complete()
    world.home.fail(NO_LEADER, "")
    assert world.complete() == (1, 1)
    probes = world.home.count("/livez")

    def has_searched() -> bool:
        assert world.complete() == (0, 1)
        return world.home.count("/livez") > probes and not world.client._cluster.route.home.probes

    wait_for(has_searched, "a search")
    assert world.complete() == (0, 1)
    world.home.headers["X-Tenure-Leader"] = "old:1"
    wait_for(lambda: world.complete() == (1, 0), "the return")


@pytest.mark.parametrize(
    ("cost", "works", "rests"),
    [(0, 0, [1, 2, 4, 8, 16, 30, 30]), (3, 0, [6, 12, 24, 30]), (1, 11, [2, 2, 2])],
)
def test_the_avoidance_begins_short_and_doubles_while_the_node_keeps_failing(
    monkeypatch: pytest.MonkeyPatch, cost: float, works: float, rests: list[float]
) -> None:
    now = [100.0]
    monkeypatch.setattr(clock, "monotonic", lambda: now[0])
    home = Home[str]("eu")
    assert home.begin_search()
    for rest in rests:
        home.found("home")
        now[0] += works + cost
        home.leave("home", cost)
        left_at = now[0]
        while not home.begin_search():
            now[0] += 0.5
        assert now[0] - left_at == rest


def test_calls_wait_only_for_the_first_search(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [100.0]
    monkeypatch.setattr(clock, "monotonic", lambda: now[0])
    home = Home[str]("eu")
    for is_awaited in (True, False):
        assert home.begin_search()
        home.probes["unreachable"] = now[0] + 0.5
        assert home.is_awaited() == is_awaited
        now[0] += 10
