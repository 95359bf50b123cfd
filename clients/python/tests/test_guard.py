"""Tests of leases at the end of their blocks. A scripted node answers."""

import asyncio
import contextlib
import json
import os
import sys
import time
from typing import TYPE_CHECKING, Any

import pytest

from cluster import wait_for
from scripted import ACQUIRED, COMPLETED, LOST, RELEASED, UNSENT, Node, respond
from tenure import (
    AsyncLease,
    Lease,
    LeaseLost,
    NotRecorded,
    OutcomeUnknown,
    StorageFull,
    TenureError,
    Unavailable,
    clock,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tenure._internal.call.steps import Event


def exits_with(child: int) -> int:
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


@pytest.mark.skipif(not hasattr(os, "fork"), reason="it forks")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_that_leaves_the_block_leaves_the_lease_to_its_parent() -> None:
    node = Node()
    child = 0
    try:
        with node.client().lease("s", "k"):
            child = os.fork()
            if child == 0:
                sys.exit()
    except SystemExit:
        os._exit(node.count("/v1/release"))
    assert exits_with(child) == 0, "it released its parent's lease"
    assert node.count("/v1/release") == 1


@pytest.mark.skipif(not hasattr(os, "fork"), reason="it forks")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_that_returns_from_the_action_records_nothing() -> None:
    node = Node()
    parent = os.getpid()
    try:
        child = node.client().once("s", "k", os.fork).value
    except NotRecorded:
        os._exit(node.count("/v1/complete") if os.getpid() != parent else 100)
    if os.getpid() != parent:
        os._exit(101)
    assert exits_with(child) == 0, "it completed its parent's record"
    assert node.count("/v1/complete") == 1


def test_a_lease_is_lost_to_every_thread_before_its_release_is_sent() -> None:
    node = Node()
    held = node.client().lease("s", "k")
    seen: list[bool] = []

    def release() -> Event:
        seen.append(held.lost.is_set() and held.lost.wait(0))
        return respond(200, RELEASED)

    node.answers["/v1/release"] = release
    with contextlib.suppress(RuntimeError), held:
        assert not held.lost.is_set()
        raise RuntimeError("no")
    assert seen == [True]
    with pytest.raises(LeaseLost) as lost:
        held.check()
    assert lost.value.reason == "released"


def test_a_lease_is_lost_to_every_task_before_its_release_is_sent() -> None:
    node = Node()

    async def run() -> None:
        held = await node.async_client().lease("s", "k")
        seen: list[bool] = []

        def release() -> Event:
            seen.append(held.lost.is_set())
            return respond(200, RELEASED)

        node.answers["/v1/release"] = release
        with contextlib.suppress(RuntimeError):
            async with held:
                waiting = asyncio.ensure_future(held.lost.wait())
                raise RuntimeError("no")
        assert seen == [True]
        await asyncio.wait_for(waiting, 1)

    asyncio.run(run())


def test_a_lease_is_lost_before_its_complete_is_sent() -> None:
    """The record may expire soon after the complete. Then another caller can hold it long before
    the lease's deadline."""
    node = Node()
    seen: list[bool] = []

    def complete() -> Event:
        seen.append(held.lost.is_set())
        return respond(200, COMPLETED)

    node.answers["/v1/complete"] = complete
    held: Lease | AsyncLease
    with node.client().lease("s", "k") as held:
        held.complete(ttl=0.001)
    with pytest.raises(LeaseLost) as lost:
        held.check()
    assert (lost.value.reason, lost.value.current_token) == ("completed", held.token)

    async def run() -> None:
        nonlocal held
        async with await node.async_client().lease("s", "k") as held:
            waiting = asyncio.ensure_future(held.lost.wait())
            await held.complete(ttl=0.001)
            await asyncio.wait_for(waiting, 1)

    asyncio.run(run())
    assert seen == [True, True]


@pytest.mark.usefixtures("few_tries")
def test_a_lease_is_held_as_before_once_its_complete_was_refused() -> None:
    """This is not true if an earlier complete may have committed."""
    node = Node()
    full = respond(507, {"code": "storage_full", "outcome": "refused"})

    async def run() -> None:
        async with await node.async_client().lease("s", "k") as held:
            for answer, kind, is_lost in answers:
                node.answers["/v1/complete"] = lambda answer=answer: answer  # type: ignore[misc]
                with pytest.raises(kind):
                    await held.complete()
                assert held.lost.is_set() == is_lost

    answers: list[tuple[Event, type[TenureError], bool]] = [
        (full, StorageFull, False),
        (UNSENT, Unavailable, False),
        (LOST, OutcomeUnknown, True),
        (full, StorageFull, True),
    ]
    with node.client().lease("s", "k") as held:
        for answer, kind, is_lost in answers:
            node.answers["/v1/complete"] = lambda answer=answer: answer  # type: ignore[misc]
            with pytest.raises(kind):
                held.complete()
            assert held.lost.is_set() == held.lost.wait(0) == is_lost
    asyncio.run(run())


def test_a_lease_without_heartbeats_is_lost_at_its_deadline() -> None:
    node = Node()
    with contextlib.suppress(LeaseLost), node.client().lease("s", "k", lease=0.05) as held:
        held.close()
        assert held.lost.wait(5)

    async def run() -> None:
        async with await node.async_client().lease("s", "k", lease=0.05) as held:
            held.close()
            await asyncio.wait_for(held.lost.wait(), 5)

    with pytest.raises(LeaseLost):
        asyncio.run(run())


def test_a_release_goes_on_when_its_caller_is_cancelled() -> None:
    """Otherwise the record would stay held until its lease runs out."""
    node = Node()

    async def run() -> None:
        client, sent = node.async_client(), asyncio.Event()

        def release() -> Event:
            if node.count("/v1/release") == 1:
                sent.set()
            return respond(200, RELEASED) if node.count("/v1/release") > 1 else UNSENT

        node.answers["/v1/release"] = release

        async def hold() -> None:
            async with client.lease("s", "k"):
                pass

        holding = asyncio.ensure_future(hold())
        await sent.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        await client.aclose()
        assert node.count("/v1/release") == 2

    asyncio.run(run())


def test_a_complete_that_is_cancelled_before_it_begins_is_sent() -> None:
    node = Node()

    async def run() -> None:
        async with node.async_client(record_within=5) as client, client.lease("s", "k") as held:
            completing = asyncio.ensure_future(held.complete())
            completing.cancel()
            await completing

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(run())
    assert (node.count("/v1/complete"), node.count("/v1/release")) == (1, 0)


def test_a_generator_function_is_refused_and_not_recorded() -> None:
    """A call of a generator function runs nothing."""
    node = Node()

    def act() -> Iterator[int]:
        yield 1

    async def act_later() -> AsyncIterator[int]:
        yield 1

    async def run() -> None:
        client: Any = node.async_client()
        for action in (act, act_later):
            with pytest.raises(TypeError, match="generator"):
                await client.once("s", "k", action)

    with pytest.raises(TypeError, match="generator"):
        node.client().once("s", "k")(act)()
    asyncio.run(run())
    assert (node.count("/v1/complete"), node.count("/v1/release")) == (0, 3)


def test_a_lease_that_was_won_after_a_long_wait_is_counted_from_a_heartbeat(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = Node()
    now = [1000.0]
    monkeypatch.setattr(clock, "now", lambda: now[0])

    def acquire() -> Event:
        now[0] += 55
        return respond(200, ACQUIRED)

    node.answers["/v1/acquire"] = acquire
    held = node.client().lease("s", "k", lease=30, wait=60)
    assert node.count("/v1/extend") == 1
    held.check()
    assert held.deadline == now[0] + 27


def test_a_lease_that_was_won_and_not_confirmed_may_be_held(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = Node()
    now = [1000.0]
    monkeypatch.setattr(clock, "now", lambda: now[0])

    def acquire() -> Event:
        now[0] += 55
        return respond(200, ACQUIRED)

    node.answers["/v1/acquire"] = acquire
    node.answers["/v1/extend"] = lambda: UNSENT
    with pytest.raises(OutcomeUnknown) as unknown:
        node.client().lease("s", "k", lease=30, wait=60, timeout=0.05)
    assert unknown.value.attempt == json.loads(node.sends[0].body or b"")["attempt"]


def test_leaving_a_block_takes_no_longer_than_its_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """No node answers. After the lease, the record is free without a release."""
    node = Node()
    node.answers["/v1/extend"] = node.answers["/v1/release"] = lambda: UNSENT
    # The lease must not run out before the block is left.
    monkeypatch.setattr(clock, "now", lambda: 1000.0)
    began = time.monotonic()
    with node.client().lease("s", "k", lease=0.2):
        pass

    async def run() -> None:
        async with await node.async_client().lease("s", "k", lease=0.2):
            pass

    asyncio.run(run())
    assert node.count("/v1/release") > 2
    assert time.monotonic() - began < 5, "the client's timeout is 10 s"


def test_the_end_of_a_block_releases_nothing_once_the_lease_ran_out() -> None:
    node = Node()
    with contextlib.suppress(LeaseLost), node.client().lease("s", "k", lease=0.1) as held:
        node.answers["/v1/extend"] = lambda: UNSENT
        assert held.lost.wait(5)
    assert node.count("/v1/release") == 0


def test_a_lost_lease_is_not_released_after_a_late_heartbeat() -> None:
    node = Node()
    with contextlib.suppress(LeaseLost), node.client().lease("s", "k") as held:
        held._holding.time.deadline = 0
        assert held.lost.is_set()
        held._holding.time.renew(clock.now())
    assert node.count("/v1/release") == 0


@pytest.mark.parametrize("how", ["complete", "release", "once"])
def test_closing_waits_for_an_ending_that_has_just_begun(how: str) -> None:
    node = Node()
    path = "/v1/release" if how == "release" else "/v1/complete"
    granted = node.answers[path]
    node.answers[path] = lambda: granted() if node.count(path) > 4 else UNSENT

    async def run() -> None:
        client: Any = node.async_client(record_within=20)
        if how == "once":
            ending = asyncio.ensure_future(client.once("s", "k", int))
        else:
            ending = asyncio.ensure_future(getattr(await client.lease("s", "k"), how)())
        await client.aclose()
        assert node.count(path) > 4
        await ending

    asyncio.run(run())


@pytest.mark.parametrize("how", ["complete", "release", "abandon"])
def test_an_ending_without_a_block_outlives_its_cancellation(how: str) -> None:
    node = Node()

    async def run() -> None:
        async with node.async_client(record_within=20) as client:
            asyncio.ensure_future(getattr(await client.lease("s", "k"), how)()).cancel()

    asyncio.run(run())
    assert node.count(f"/v1/{how}") == 1


@pytest.mark.usefixtures("few_tries")
def test_a_release_is_retried_through_an_outage() -> None:
    node = Node()
    node.answers["/v1/release"] = lambda: UNSENT
    with node.client(record_within=20) as client:
        with client.lease("s", "k"):
            pass
        wait_for(lambda: node.count("/v1/release") > 8, "a second round in the background")
        node.answers["/v1/release"] = lambda: respond(200, RELEASED)
        wait_for(lambda: not client._keeper.outstanding(), "the release")


@pytest.mark.parametrize(("attempt", "releases"), [(None, 1), ("mine", 0)])
def test_a_late_release_goes_on_unless_its_attempt_may_resume(attempt: Any, releases: int) -> None:
    node = Node()
    with node.client(record_within=20) as client, pytest.raises(Unavailable):
        client.lease("s", "k", attempt=attempt).release(timeout=0)
    assert node.count("/v1/release") == releases
