"""Tests of the events that a service can count."""

import asyncio
import contextlib
import threading
from typing import TYPE_CHECKING, Any

import pytest

from scripted import ACQUIRED, IN_PROGRESS, REPLAY, UNSENT, Node, followers, respond
from tenure import AlreadyInProgress, Event, LeaseLost, NotRecorded
from tenure._internal.lease import heartbeat

if TYPE_CHECKING:
    from tenure._internal.call import steps

BEFORE = {"token": 6, "holder": "dead", "acquired_ms": 5}
GRANTED = respond(200, ACQUIRED)
STOLEN = respond(200, {**ACQUIRED, "took_over": BEFORE})


class Observer:
    def __init__(self) -> None:
        self.seen: list[Event] = []

    def __call__(self, event: Event) -> None:
        self.seen.append(event)
        raise RuntimeError("a broken observer breaks no call")


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (GRANTED, ["ran"]),
        (STOLEN, ["took_over", "ran"]),
        (respond(200, REPLAY), ["replayed"]),
    ],
)
def test_a_call_is_counted_by_what_became_of_it(answer: steps.Event, expected: list[str]) -> None:
    node, threads, tasks = Node(), Observer(), Observer()
    node.answers["/v1/acquire"] = lambda: answer
    node.client(observer=threads).once("s", "k", int)

    async def run() -> None:
        await node.async_client(observer=tasks).once("s", "k", lambda: asyncio.sleep(0))

    asyncio.run(run())
    assert threads.seen == tasks.seen == [Event(what, "s") for what in expected]  # type: ignore[arg-type]


@pytest.mark.usefixtures("few_tries")
def test_an_action_whose_result_is_not_recorded_does_not_count_as_run() -> None:
    node, observer = Node(), Observer()
    node.answers["/v1/complete"] = lambda: UNSENT
    with pytest.raises(NotRecorded):
        node.client(observer=observer).once("s", "k", int)
    assert observer.seen == []


def test_a_lost_lease_is_counted_and_an_ended_one_is_not() -> None:
    node, threads, tasks = Node(), Observer(), Observer()

    async def run() -> None:
        client = node.async_client(observer=tasks)
        async with client.lease("ended", "k"):
            pass
        async with client.lease("completed", "k", lease=0.05) as held:
            await held.complete()
            held._holding.time.deadline = 0
        with contextlib.suppress(LeaseLost):
            async with client.lease("lost", "k", lease=0.05) as held:
                node.answers["/v1/extend"] = lambda: UNSENT
                await held.lost.wait()

    asyncio.run(run())
    node = Node()
    client = node.client(observer=threads)
    with client.lease("ended", "k"):
        pass
    with contextlib.suppress(LeaseLost), client.lease("lost", "k", lease=0.05) as held:
        node.answers["/v1/extend"] = lambda: UNSENT
        assert held.lost.wait(5)
    lost = Event("lost", "lost")
    assert (threads.seen, tasks.seen) == ([lost], [Event("ran", "completed"), lost])


def test_a_heartbeat_that_hears_first_of_the_own_complete_tells_of_no_loss() -> None:
    node, observer = Node(), Observer()
    done = {"code": "lease_lost", "reason": "completed", "current_token": ACQUIRED["token"]}
    node.answers["/v1/extend"] = lambda: respond(412, done)
    with node.client(observer=observer).lease("s", "k") as held:
        held._connections().drive(heartbeat.send([held._holding]))
        held.complete()
    assert observer.seen == [Event("ran", "s")]


def test_a_call_that_may_wait_reports_how_long_it_did() -> None:
    node, observer = Node(), Observer()
    client = node.client(observer=observer)
    node.answers["/v1/acquire"] = lambda: respond(409, IN_PROGRESS)
    for wait in (0, 0.1):
        with pytest.raises(AlreadyInProgress):
            client.once("s", "k", int, wait=wait)
    (event,) = observer.seen
    assert (event.what, event.scope) == ("waited", "s")
    assert 0 < event.seconds < 5


def test_a_call_that_waits_for_another_one_of_its_process_reports_it_too() -> None:
    node, observer = Node(), Observer()
    client: Any = node.client(observer=observer)
    second = threading.Thread(target=client.once, args=("s", "k", int), kwargs={"wait": 10})

    def act() -> int:
        second.start()
        while not followers(client):
            pass
        return 1

    client.once("s", "k", act)
    second.join()
    assert sorted(event.what for event in observer.seen) == ["ran", "replayed", "waited"]
