"""Tests of what an action learns, and can report, about earlier and later runs of it."""

import asyncio
import concurrent.futures
import json
import threading

import pytest

from scripted import IN_PROGRESS, Node, respond
from tenure import (
    AlreadyInProgress,
    Unsure,
)


def attempts(node: Node) -> list[str]:
    """The attempts of all acquires so far."""
    sends = (send for send in node.sends if send.path == "/v1/acquire")
    return [json.loads(send.body or b"")["attempt"] for send in sends]


def test_a_caller_that_remembers_its_attempt_sends_it() -> None:
    node = Node()

    async def run() -> None:
        client = node.async_client()
        await client.once("s", "k", lambda: asyncio.sleep(0), attempt="a")
        async with client.lease("s", "k", attempt="a"):
            pass

    client = node.client()
    client.once("s", "k", int, attempt="a")
    with client.lease("s", "k", attempt="a"):
        pass
    client.once("s", key=str, attempt=lambda order: f"a-{order}")(abs)(5)
    asyncio.run(run())
    assert attempts(node) == ["a", "a", "a-5", "a", "a"]


def test_two_calls_with_one_attempt_do_not_both_run() -> None:
    """For the cluster they are the same caller: it would give both the same lease."""
    node = Node()
    client = node.client()
    begun, go = threading.Event(), threading.Event()

    def hang() -> None:
        begun.set()
        go.wait()

    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        first = threads.submit(client.once, "s", "k", hang, attempt="a")
        begun.wait()
        node.answers["/v1/acquire"] = lambda: respond(409, IN_PROGRESS)
        try:
            with pytest.raises(AlreadyInProgress):
                client.once("s", "k", hang, attempt="a")
            with pytest.raises(AlreadyInProgress):
                client.once("s", "k", hang, attempt="b")
        finally:
            go.set()
        first.result()
    sent = attempts(node)
    assert sent[0] == "a"
    assert sent[1] not in ("a", "b")
    assert sent[2] == "b"


def test_a_lease_needs_no_await_before_its_block() -> None:
    node = Node()

    async def run() -> None:
        client = node.async_client()
        async with client.lease("s", "k") as held:
            assert held.token == 7
        async with await client.lease("s", "k") as held:
            assert held.token == 7
        node.answers["/v1/acquire"] = lambda: respond(409, IN_PROGRESS)
        with pytest.raises(AlreadyInProgress):
            async with client.lease("s", "k"):
                pass

    asyncio.run(run())
    assert node.count("/v1/release") == 2


def test_no_heartbeat_is_sent_without_a_block() -> None:
    node = Node()
    held = node.client().lease("s", "k", lease=0.05)
    # An acquire that was slow is confirmed with an extend.
    sent = len(node.sends)
    assert held.lost.wait(5)
    assert len(node.sends) == sent


def test_an_unsure_inside_another_error_keeps_the_record() -> None:
    unsure = Unsure("it may be charged")
    caused, followed, circle = OSError(), OSError(), OSError()
    caused.__cause__, followed.__context__, circle.__cause__ = unsure, unsure, circle
    for error in (caused, followed, circle, ExceptionGroup("of a task group", [circle, unsure])):
        node = Node()
        with pytest.raises(type(error)), node.client().lease("s", "k"):
            raise error
        assert node.count("/v1/release") == (1 if error is circle else 0)
