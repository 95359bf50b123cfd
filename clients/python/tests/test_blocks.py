"""Tests of what the client learns about the block in which an action runs."""

import asyncio
import contextlib
import gc
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from cluster import PATIENCE
from scripted import Node
from tenure import Ran, current_lease


def endings(node: Node) -> list[str]:
    return [send.path.removeprefix("/v1/") for send in node.sends if send.path != "/v1/acquire"]


def test_a_cancellation_before_max_hold_abandons_in_spite_of_keep() -> None:
    async def cancelled() -> None:
        raise asyncio.CancelledError

    async def main() -> None:
        async with node.async_client() as client:
            with pytest.raises(asyncio.CancelledError):
                await client.once("s", "k", cancelled, max_hold=3600, on_error="keep")

    node = Node()
    asyncio.run(main())
    assert endings(node) == ["abandon"]


def test_actions_that_each_start_the_next_call_do_not_keep_earlier_leases() -> None:
    async def call(number: int) -> None:
        async def action() -> None:
            lease = current_lease()
            assert lease is not None
            leases.add(lease._holding)
            if number < 100:
                task = asyncio.ensure_future(call(number + 1))
                tasks.add(task)
                task.add_done_callback(tasks.discard)
            else:
                gc.collect()
                in_memory.append(len(leases))

        await client.once("s", number, action)

    async def main() -> None:
        async with client:
            await call(1)
            while tasks:
                await asyncio.wait(tasks)

    leases: weakref.WeakSet[object] = weakref.WeakSet()
    tasks: set[asyncio.Future[None]] = set()
    in_memory: list[int] = []
    client = Node().async_client()
    asyncio.run(main())
    assert in_memory[0] < 10


class Unbound:
    """Like a request proxy of Flask outside of a request."""

    def __getattribute__(self, name: str) -> Any:
        raise RuntimeError("working outside of a request")

    def __call__(self, _: object) -> None:
        pass


def refers_to_an_unassigned_variable() -> Any:
    def callback(_: object) -> None:
        with contextlib.suppress(NameError):
            print(late)  # noqa: F821

    late = None
    del late
    return callback


def refers_to(value: object) -> Any:
    return lambda _: value


@pytest.mark.parametrize(
    "make_callback",
    [
        refers_to_an_unassigned_variable,
        Unbound,
        lambda: refers_to(Unbound()),
        lambda: refers_to(asyncio.Future.__new__(asyncio.Future)),
    ],
    ids=["empty cell", "proxy", "proxy in a cell", "uninitialized future"],
)
def test_the_callback_of_an_unrelated_thread_job_changes_no_ending(make_callback: Any) -> None:
    def job() -> None:
        running.set()
        done.wait(PATIENCE)

    async def cancelled() -> None:
        raise asyncio.CancelledError

    async def main() -> None:
        async with node.async_client() as client:
            assert await client.once("s", "k", lambda: asyncio.sleep(0, 1)) == Ran(1)
            with pytest.raises(asyncio.CancelledError):
                await client.once("s", "k", cancelled)

    node, running, done = Node(), threading.Event(), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(job).add_done_callback(make_callback())
        assert running.wait(PATIENCE)
        try:
            asyncio.run(main())
        finally:
            done.set()
    assert endings(node) == ["complete", "abandon"]
