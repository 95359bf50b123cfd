"""Tests of concurrent calls in one process for the same name. A scripted node answers them."""

import asyncio
import concurrent.futures
import gc
import threading
from typing import TYPE_CHECKING

from scripted import REPLAY, UNSENT, Node, respond
from tenure import Ran, Replayed

if TYPE_CHECKING:
    from tenure._internal.call.steps import Event


def test_a_duplicate_of_an_action_that_hangs_is_handed_the_result() -> None:
    """The action has lost its lease, and another caller has run it."""
    node = Node()
    client = node.client()
    begun, go = threading.Event(), threading.Event()

    def hang() -> None:
        begun.set()
        go.wait()

    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        first = threads.submit(client.once, "s", "k", hang)
        begun.wait()
        node.answers["/v1/acquire"] = lambda: respond(200, REPLAY)
        try:
            for wait in (0, 0.01):
                assert client.once("s", "k", hang, wait=wait) == Replayed(None)
        finally:
            go.set()
        assert first.result() == Ran(None)
    assert node.count("/v1/acquire") == 3


def test_a_duplicate_of_a_task_that_hangs_is_handed_the_result() -> None:
    node = Node()

    async def run() -> None:
        client = node.async_client()
        begun, go = asyncio.Event(), asyncio.Event()

        async def hang() -> None:
            begun.set()
            await go.wait()

        first = asyncio.ensure_future(client.once("s", "k", hang))
        await begun.wait()
        node.answers["/v1/acquire"] = lambda: respond(200, REPLAY)
        for wait in (0, 0.01):
            assert await client.once("s", "k", hang, wait=wait) == Replayed(None)
        go.set()
        assert await first == Ran(None)

    asyncio.run(run())
    assert node.count("/v1/acquire") == 3


def test_a_loop_that_was_closed_in_the_middle_of_it_holds_up_no_later_one() -> None:
    """A later event loop may have the same address in memory."""
    node = Node()
    client = node.async_client()

    async def leave() -> None:
        begun = asyncio.Event()

        def acquire() -> Event:
            begun.set()
            return UNSENT

        node.answers["/v1/acquire"] = acquire
        left = asyncio.ensure_future(client.once("s", "k", asyncio.Event().wait))
        await begun.wait()
        assert not left.done()

    for _ in range(100):
        loop = asyncio.new_event_loop()
        loop.run_until_complete(leave())
        loop.close()
        del loop
    node.answers.clear()
    gc.collect()
    assert len(client._places) == 1, "closed loops are kept"
