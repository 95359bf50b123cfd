"""All clients share a cluster in several regions, and work on through its outages."""

import os
import socket
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

import pytest

from harness.hosts import Internet, obstacle, pair
from harness.regions import FIVE, THREE
from harness.waiting import START_UP, wait_for
from networks.releases import Drivers
from outages.events import EVENTS
from outages.rounds import OFFICE, QUIET, SUBJECTS, Round, Setup, World

RETURN = 20.0
"""Seconds in which a client must be at home. One that avoids its node for 30 seconds fails."""
PATIENT = Setup(interval=0.4, lease_ms=10_000, client={"timeout_ms": 30_000, "record_ms": 30_000})
"""These leases and timeouts leave room for a busy machine."""
LEASES_MS = {"blip": 5000, "cut-link": 20_000, "lost-region": 20_000}
"""Only the heartbeat of a short lease is overdue within a blip. After a cut link, a heartbeat can
wait for both its own node and the leader. A holder survives an outage of half its lease, and two
election timeouts take up to 6 seconds."""
LAYOUTS = {
    "three": PATIENT,
    "five": replace(PATIENT, voters=FIVE),
    "learner": replace(PATIENT, learners=["sa"], regions=(*THREE, "sa")),
    "balancer": replace(PATIENT, regions=[OFFICE]),
}
SCENARIOS = [
    *(("three", event) for event in EVENTS),
    *((layout, event) for layout in ("five", "learner") for event in ("lost-region", "transfer")),
    ("balancer", "cut-link"),
]


@pytest.fixture(scope="module", autouse=True)
def _needs_hosts() -> None:
    if reason := obstacle():
        pytest.skip(reason)


@pytest.fixture(scope="module")
def world(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    subjects = [it for it in SUBJECTS if it in pytestconfig.getoption("subjects").split(",")]
    if not subjects:
        raise pytest.UsageError(f"the regions have only {', '.join(SUBJECTS)}")
    commands = dict(driver.split("=", 1) for driver in pytestconfig.getoption("driver"))
    if release := pytestconfig.getoption("clients_of"):
        libraries = [it for it in subjects if it not in ("proxy", "run")]
        commands = Drivers(tmp_path_factory.mktemp("release"), {}).commands(libraries, release)
    with World(os.environ["TENURE_BIN"], subjects, commands) as world:
        yield world


def not_at_home(round_: Round, regions: Sequence[str], seconds: float) -> list[str]:
    # A write from the learner's region takes over 250 ms, after which a client probes other nodes.
    far = [region for region in regions if region in round_.setup.learners]
    near = [region for region in regions if region not in far]
    began = time.monotonic()
    away = [it for it, at in round_.wait_until_home(near, began, seconds).items() if at is None]
    away += round_.wait_until_mostly_home(far, max(2 * QUIET, began + seconds - time.monotonic()))
    return [f"{it}: is not at home. Its last calls: {it.last_calls()}" for it in away]


@pytest.mark.parametrize(
    ("layout", "name"), SCENARIOS[:1] if os.environ.get("TENURE_TEST_SHORT") else SCENARIOS
)
def test_outage(world: World, layout: str, name: str) -> None:
    event, setup = EVENTS[name], LAYOUTS[layout]
    lease_ms = LEASES_MS.get(name, setup.lease_ms)
    setup = replace(setup, regions=event.survivors(setup.regions), lease_ms=lease_ms)
    with Round(world, setup) as round_:
        with round_.load():
            assert not_at_home(round_, setup.regions, START_UP) == []
            round_.nodes.move_leader(1)
            began = time.monotonic()
            event.happen(round_)
            ended = time.monotonic()
            wait_for(lambda: round_.have_ended(ended), "the earlier calls end", START_UP)
            found = not_at_home(round_, event.at_home(setup.regions), RETURN)
            wait_for(lambda: time.monotonic() > began + lease_ms / 1000, "a lease has passed")
        for subject in world.subjects:
            found += round_.failed_calls(subject)[:3]
            found += round_.lost_leases(subject) + round_.repeated_actions(subject)[:3]
        if found:
            pytest.fail("\n".join([*found, round_.nodes.logs()]), pytrace=False)


def test_a_client_that_is_cut_off_is_seen_to_lose_its_lease(world: World) -> None:
    with Round(world, replace(PATIENT, regions=["ap"], lease_ms=5000)) as round_, round_.load():
        world.internet.isolate("ap")
        wait_for(lambda: all(it.is_overtaken for it in round_.programs), "the rival has each key")
        world.internet.heal()
    assert all(map(round_.lost_leases, world.subjects))


def test_the_switch_delays_drops_and_counts() -> None:
    with Internet({pair("eu", "us"): 0.2}) as internet:
        eu, us = internet.host("a", "eu"), internet.host("b", "us")
        sender, receiver = (
            internet.enter_context(it.run(socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
            for it in (eu, us)
        )
        receiver.bind((us.address, 1))
        receiver.settimeout(START_UP)

        def send(text: bytes, **conditions: object) -> None:
            """Returns when the switch has decided the packet's fate."""

            def count() -> int:
                traffic = internet.switch.traffic().get((eu.address, us.address))
                return traffic.packets if traffic else 0

            internet.impair(**conditions)
            before = count()
            sender.sendto(text.ljust(1000), (us.address, 1))
            wait_for(lambda: count() == before + 1, "the switch counts the packet")

        send(b"cut", cuts=frozenset([pair("eu", "us")]))
        send(b"lost", loss=1.0)
        for conditions, least in (({}, 0.1), ({"jitter": 0.01}, 0.1), ({"rate": 16_000}, 0.6)):
            began = time.monotonic()
            send(b"delayed", **conditions)
            assert receiver.recv(2000).strip() == b"delayed"
            assert time.monotonic() - began >= least
