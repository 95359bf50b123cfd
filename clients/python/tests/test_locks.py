"""Tests of locks, and of the cleanup after an acquire that was given up. tests/clients has the
rules that all languages share."""

import asyncio
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from cluster import PATIENCE, wait_for
from scripted import LOST, Node, respond
from tenure import (
    AlreadyInProgress,
    AsyncClient,
    InvalidArgument,
    LeaseLost,
    OutcomeUnknown,
    Ran,
    Unavailable,
    current_lease,
)
from tenure.testing import Cluster
from test_middleware import waiters


@pytest.fixture(scope="module")
def store() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


def bodies(node: Node, path: str) -> list[Any]:
    return [json.loads(send.body or b"") for send in node.sends if send.path == path]


def interrupt() -> Any:
    raise KeyboardInterrupt


@pytest.mark.parametrize("attempt", [None, "chosen"])
def test_an_interrupted_acquire_is_withdrawn_unless_the_program_knows_it(attempt: Any) -> None:
    node = Node()
    node.answers["/v1/acquire"] = interrupt
    with node.client() as client:
        with pytest.raises(KeyboardInterrupt):
            client.once("s", "k", int, attempt=attempt)
        with pytest.raises(KeyboardInterrupt):
            client.acquire("s", "k", attempt=attempt)
    client._keeper.give_up()
    sent = [] if attempt else [body["attempt"] for body in bodies(node, "/v1/acquire")]
    assert [body["attempt"] for body in bodies(node, "/v1/withdraw")] == sent


@pytest.mark.usefixtures("few_tries")
def test_an_unknown_outcome_is_withdrawn_only_if_its_error_hides_the_attempt() -> None:
    node = Node()
    node.answers["/v1/acquire"] = lambda: LOST
    with node.client() as client:
        with pytest.raises(OutcomeUnknown) as resumable:
            client.once("s", "once", int)
        with pytest.raises(OutcomeUnknown) as hidden, client.lock("s", "lock"):
            pytest.fail("it has no lock")
    client._keeper.give_up()
    assert (bool(resumable.value.attempt), hidden.value.attempt) == (True, None)
    assert [body["key"] for body in bodies(node, "/v1/withdraw")] == ["lock"]


def test_a_withdrawal_is_repeated_for_a_delayed_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenure._internal.call.operations.SLACK", 0)
    node = Node()
    node.answers["/v1/acquire"] = interrupt
    with node.client() as client, pytest.raises(KeyboardInterrupt):
        client.acquire("s", "k", timeout=0.2)
    wait_for(lambda: node.count("/v1/withdraw") == 2, "the repeat")


@pytest.mark.parametrize(
    "bad", [{"limit": 0}, {"limit": 257}, {"limit": True}, {"timeout": -1}, {"max_hold": 0}]
)
def test_bad_arguments_are_named(bad: Any) -> None:
    with pytest.raises(InvalidArgument) as raised:
        Node().client().lock("s", "k", **bad)
    assert [raised.value.field] == list(bad)


def test_a_loss_that_only_the_release_finds_is_an_error() -> None:
    node, stolen = Node(), {"code": "lease_lost", "reason": "stolen", "current_token": 8}
    node.answers["/v1/release"] = lambda: respond(409, stolen)
    with node.client() as client:
        with pytest.raises(LeaseLost, match="stolen"), client.lease("s", "k"):
            pass
        with pytest.raises(LeaseLost, match="stolen"), client.lock("s", "k"):
            pass
        with pytest.raises(ZeroDivisionError), client.lock("s", "k"):
            _ = 1 / 0


def test_max_hold_cancels_a_task_and_a_late_result_is_still_stored() -> None:
    async def stubborn() -> str:
        with pytest.raises(asyncio.CancelledError):
            await asyncio.Event().wait()
        return "late"

    async def main() -> None:
        async with node.async_client() as client:
            with pytest.raises(LeaseLost, match="max_hold"):
                async with client.lock("s", "k", max_hold=0.01):
                    await asyncio.Event().wait()
            with pytest.raises(LeaseLost, match="max_hold"):
                await client.once("s", "k", asyncio.Event().wait, max_hold=0.01)
            assert await client.once("s", "k", stubborn, max_hold=0.01) == Ran("late")
        assert (task := asyncio.current_task()) is not None
        assert task.cancelling() == 0

    node = Node()
    asyncio.run(main())
    assert [send.path for send in node.sends[1::2]] == ["/v1/abandon"] * 2 + ["/v1/complete"]


def test_a_hung_thread_loses_its_key_after_max_hold(store: Cluster, key: str) -> None:
    def hang() -> bool:
        lease = current_lease()
        assert lease is not None
        with client.lock("s", key, timeout=PATIENCE) as following:
            assert (lease.lost.is_set(), bool(following.took_over)) == (True, True)
        raise TimeoutError

    with store.client() as client, pytest.raises(TimeoutError):
        client.once("s", key, hang, lease=0.5, max_hold=0.01)


def test_closing_the_client_cancels_its_waiters(store: Cluster, key: str) -> None:
    def wait() -> None:
        with threads.lock("s", key):
            pytest.fail("it has no lock")

    async def await_it() -> None:
        async with tasks.lock("s", key):
            pytest.fail("it has no lock")

    async def main() -> None:
        waiting = asyncio.ensure_future(await_it())
        await asyncio.to_thread(waiters, store, 1)
        await tasks.aclose()
        with pytest.raises(Unavailable, match="closed"):
            await asyncio.wait_for(waiting, PATIENCE)
        await tasks.aclose()

    threads, tasks = store.client(), AsyncClient(store.endpoints)
    with store.client() as client, client.lock("s", key), ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(wait)
        waiters(store, 1)
        threads.close()
        assert isinstance(waiting.exception(PATIENCE), Unavailable)
        waiters(store, 0)
        asyncio.run(main())


def test_a_semaphore_admits_its_limit_and_keeps_its_slots(store: Cluster, key: str) -> None:
    key = key.ljust(255, "x")
    with store.client() as client:
        with client.lock("s", key, limit=2) as one, client.lock("s", key, limit=2) as two:
            assert ({one.slot, two.slot}, one.key, two.key) == ({0, 1}, key, key)
            with pytest.raises(AlreadyInProgress), client.lock("s", key, limit=2, timeout=0):
                pytest.fail("both slots are held")
        assert not list(client.list("s", prefix=key))


def test_callers_with_deadlines_never_leave_the_lock_idle(store: Cluster, key: str) -> None:
    async def take_turns(client: AsyncClient, deadline: float) -> None:
        async def turn() -> None:
            async with client.lock("s", key, lease=600):
                assert holding.acquire(blocking=False)
                try:
                    await asyncio.sleep(0)
                finally:
                    holding.release()

        for _ in range(5):
            task = asyncio.ensure_future(turn())
            asyncio.get_running_loop().call_later(deadline, task.cancel)
            await asyncio.wait([task])
            assert task.cancelled() or task.result() is None

    async def main() -> None:
        async with AsyncClient(store.endpoints) as client:
            await client.cluster()
            await asyncio.gather(*(take_turns(client, 0.001 * 2**n) for n in range(6)))
            async with client.lock("s", key, timeout=PATIENCE):
                pass

    holding = threading.Lock()
    asyncio.run(main())


@pytest.mark.parametrize("took_over", [False, True])
def test_a_lock_interrupted_before_its_block_passes_on_may_have_run(
    store: Cluster, monkeypatch: pytest.MonkeyPatch, took_over: bool
) -> None:
    key = f"never-entered-{took_over}"
    with store.client() as client:
        if took_over:
            client.abandon("s", key, client.acquire("s", key).token)
        with monkeypatch.context() as patch:
            patch.setattr("tenure.Lease._enter", lambda _: interrupt())
            with pytest.raises(KeyboardInterrupt), client.lock("s", key):
                pytest.fail("the block has begun")
        with client.lock("s", key, timeout=PATIENCE) as lock:
            assert lock.may_have_run == took_over
