"""When a client with a region stays at its home node, leaves it, and returns."""

import contextlib
import json
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster import PATIENCE, wait_for
from conftest import PACKAGE
from served import ANSWERS, HttpPort, served
from tenure import Client, clock
from tenure._internal.call.home import Home
from tenure._internal.lease import heartbeat

TABLE = json.loads((PACKAGE.parents[1] / "crates/api/tests/home.json").read_text())
COMMANDS = ("/v1/complete", "/v1/extend", "/v1/batch")


class Regional(HttpPort):
    """Calls the next of ``before_commands`` before it responds to a command."""

    def __init__(self, region: str) -> None:
        super().__init__()
        self.headers = {"X-Tenure-Region": region, "X-Tenure-Leader": "old:1"}
        self.answers["/livez"] = 200, {}
        self.before_commands: list[Callable[[], object]] = []
        self.responds = threading.Event()
        self.responds.set()

    def before_response(self, path: str, connection: object) -> None:
        self.responds.wait(PATIENCE)
        if path in COMMANDS:
            results = [{"status": 200, "body": ANSWERS["/v1/extend"][1]}] * 2
            self.answers |= ANSWERS | {"/v1/batch": (200, {"results": results})}
            self.headers.pop("X-Tenure-Timed-Out", None)
            if self.before_commands:
                self.before_commands.pop(0)()

    def fail(self, code: str, leader: str | None, timed_out: bool = False) -> None:
        def change() -> None:
            problem = {"code": code, "outcome": "refused" if code == "no_leader" else "unknown"}
            self.answers |= dict.fromkeys(COMMANDS, (503, problem))
            self.headers["X-Tenure-Leader"] = f"{leader}:1" if leader else ""
            self.headers |= {"X-Tenure-Timed-Out": "true"} if timed_out else {}

        self.before_commands.append(change)

    def count(self, *paths: str) -> int:
        return sum(self.seen.count((path, None)) for path in paths or COMMANDS)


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

    def sends_of(self, call: Callable[[], object]) -> tuple[int, int]:
        """How many sends it took at home and abroad."""
        home, abroad = self.home.count(), self.abroad.count()
        call()
        return self.home.count() - home, self.abroad.count() - abroad

    def complete(self) -> tuple[int, int]:
        return self.sends_of(lambda: self.client.complete("s", "k", 7))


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


@pytest.mark.parametrize("leases", [0, 1, 2], ids=["command", "heartbeat", "heartbeats"])
@pytest.mark.parametrize("case", TABLE["calls"], ids=lambda case: case["name"])
def test_the_calls_of_the_table(world: World, case: dict[str, Any], leases: int) -> None:
    def beat() -> None:
        assert not world.client._connections().drive(heartbeat.send(holdings))

    with contextlib.ExitStack() as stack:
        held = (world.client.lease("s", f"k{number}", lease=3600) for number in range(leases))
        holdings = [stack.enter_context(lease)._holding for lease in held]
        world.complete()
        for failure in case["failures"]:
            world.home.fail(**failure)
        for sends in (case["sends"], [case["next"]]):
            counts = world.sends_of(beat) if holdings else world.complete()
            assert counts == (sends.count("home"), sends.count("abroad"))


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
    world.home.before_commands.append(change_leader)
    assert world.complete() == (1, 1)
    assert clock.monotonic() - changed_at[0] > 1
    assert world.complete() == (1, 0)


def test_a_node_that_is_cut_off_is_used_again_once_it_names_a_leader(world: World) -> None:
    world.complete()
    world.home.fail("no_leader", None)
    assert world.complete() == (1, 1)
    probes = world.home.count("/livez")

    def has_searched() -> bool:
        assert world.complete() == (0, 1)
        return world.home.count("/livez") > probes and not world.client._cluster.route.home.probes

    wait_for(has_searched, "a search")
    assert world.complete() == (0, 1)
    world.home.headers["X-Tenure-Leader"] = "old:1"
    wait_for(lambda: world.complete() == (1, 0), "the return")


@pytest.mark.parametrize("case", TABLE["avoidances"], ids=lambda case: case["name"])
def test_the_avoidances_of_the_table(monkeypatch: pytest.MonkeyPatch, case: dict[str, Any]) -> None:
    now = [100.0]
    monkeypatch.setattr(clock, "monotonic", lambda: now[0])
    home = Home[str]("eu")
    assert home.begin_search()
    for rest_ms in case["rests_ms"]:
        home.found("home")
        now[0] += (case["works_ms"] + case["cost_ms"]) / 1000
        home.leave("home", case["cost_ms"] / 1000)
        left_at = now[0]
        while not home.begin_search():
            now[0] += 0.5
        assert now[0] - left_at == rest_ms / 1000


def test_calls_wait_only_for_the_first_search(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [100.0]
    monkeypatch.setattr(clock, "monotonic", lambda: now[0])
    home = Home[str]("eu")
    for is_awaited in (True, False):
        assert home.begin_search()
        home.probes["unreachable"] = now[0] + 0.5
        assert home.is_awaited() == is_awaited
        now[0] += 10
