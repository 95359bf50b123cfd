"""Locks and calls under signals, cancellation, outages and ``close``."""

import asyncio
import contextlib
import gc
import inspect
import itertools
import socket
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest

from cluster import PATIENCE, Cluster, wait_for
from scripted import ACQUIRED, LOST, UNSENT, Node, respond
from tenure import AsyncClient, Unauthenticated, Unavailable
from test_sharing import python

pytestmark = pytest.mark.anyio


def paths(node: Node) -> list[str]:
    return [send.path.removeprefix("/v1/") for send in node.sends]


def test_the_decorator_refuses_a_body_that_would_run_unlocked() -> None:
    async def coroutine() -> None:
        pass

    def generator() -> Iterator[None]:
        yield

    async def stream() -> AsyncIterator[None]:
        yield

    node = Node()
    with node.client() as client:
        locked: Any = client.lock("s", "k")
        for function in (coroutine, generator, stream, contextlib.contextmanager(generator)):
            with pytest.raises(TypeError, match="has not run"):
                locked(function)()
        assert list(locked(lambda: (path for path in paths(node)[-1:]))()) == ["acquire"]
    assert paths(node) == ["acquire", "release"] * 5


class SoftTimeLimitExceeded(Exception):
    pass


@pytest.mark.parametrize("wrapper", ["lock", "lease", "once"])
def test_a_signal_at_any_call_leaves_no_heartbeat(wrapper: str) -> None:
    """Python runs signal handlers where a function begins, and after a built-in one returns."""

    def profile(frame: Any, event: str, called: Any) -> None:
        is_ours = frame.f_globals["__name__"].startswith("tenure.")
        # Unlike a signal, a profiler that fails as a generator resumes skips its cleanup.
        begins = event == "call" and not frame.f_code.co_flags & inspect.CO_GENERATOR
        # No handler runs between a lock's `__enter__` and its block.
        returns = event == "c_return" and called.__name__ != "__enter__"
        if is_ours and (begins or returns) and next(calls) == point:
            raise SoftTimeLimitExceeded

    def block(key: int) -> None:
        if wrapper == "once":
            client.once("s", key, int)
        else:
            with getattr(client, wrapper)("s", key):
                pass

    def is_idle() -> bool:
        return client._keeper._process_work().holdings.keys() == {other._holding}

    node, errors = Node(), []
    with (
        node.client(record_within=PATIENCE) as client,
        client.lease("s", "other", lease=3600) as other,
    ):
        for point in itertools.count():
            calls = itertools.count()
            node.sends.clear()
            try:
                # Python would ignore the error in a finalizer of unrelated garbage.
                gc.disable()
                sys.setprofile(profile)
                block(point)
            except SoftTimeLimitExceeded as error:
                # A traceback keeps the interrupted frames alive.
                errors.append(error)
            else:
                break
            finally:
                sys.setprofile(None)
                gc.enable()
            client._connections().drive(client._keeper.drain(time.monotonic() + PATIENCE))
            # The manager forgets a lease only after the drain has seen its ending settle.
            wait_for(is_idle, f"no heartbeat after {traceback.format_tb(errors[-1].__traceback__)}")
            if wrapper == "lock" and "acquire" in paths(node):
                assert {"release", "withdraw"} & set(paths(node)), traceback.format_tb(
                    errors[-1].__traceback__
                )
    client._keeper.give_up()
    assert next(calls) <= point, "an error was swallowed"


def test_many_waiters_need_few_files(cluster: Cluster, key: str) -> None:
    program = """
import asyncio, resource, sys, tenure
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
async def turn(client):
    async with client.lock("s", sys.argv[2], limit=10):
        open(sys.executable).close()
        await asyncio.sleep(0.01)
async def main():
    async with tenure.AsyncClient(sys.argv[1]) as client:
        print(len(await asyncio.gather(*(turn(client) for _ in range(300)))))
asyncio.run(main())
"""
    assert python(program, ",".join(cluster.endpoints), key) == "300\n"


def test_close_waits_for_a_block_and_admits_only_its_locks() -> None:
    def is_refused() -> bool:
        with contextlib.suppress(Unavailable), client.lock("s", "new"):
            return False
        return True

    client = Node().client(close_timeout=3600)
    with ThreadPoolExecutor(2) as pool:
        with client.lock("s", "k"):
            closing = pool.submit(client.close)
            wait_for(lambda: pool.submit(is_refused).result(), "a new lock is refused")
            assert (is_refused(), closing.done()) == (False, False)
        closing.result(PATIENCE)
    with client.lock("s", "k"):
        client.close()
    client.shutdown()
    with (
        pytest.raises(Unavailable, match="shut down"),
        client.lock("s", "k", wait_through_outage=True),
    ):
        pytest.fail("it has no lock")


async def test_close_ends_a_lock_loop() -> None:
    async def lead() -> None:
        while True:
            async with client.lock("s", "k"):
                begun.set()
                await asyncio.sleep(0)

    node, begun = Node(), asyncio.Event()
    async with node.async_client(close_timeout=3600) as client:
        loop = asyncio.ensure_future(lead())
        await begun.wait()
    with pytest.raises(Unavailable, match="no new lock"):
        await asyncio.wait_for(loop, PATIENCE)
    assert paths(node)[-1] == "release"


def test_a_late_copy_is_withdrawn_and_close_does_not_wait_long(
    caplog: pytest.LogCaptureFixture,
) -> None:
    node = Node()
    answers: list[Any] = [respond(200, ACQUIRED), LOST]
    node.answers.update({"/v1/acquire": answers.pop, "/v1/withdraw": lambda: LOST})
    with node.client(timeout=3600, close_timeout=0.01) as client, client.lock("s", "k"):
        pass
    wait_for(lambda: node.count("/v1/withdraw"), "the withdrawal")
    node.answers = Node().answers
    client._keeper.give_up()
    assert paths(node)[:4] == ["acquire", "acquire", "release", "withdraw"]
    assert "1 withdrawals or lease endings remain" in caplog.text


@pytest.mark.parametrize("listens", [False, True])
async def test_an_attempt_that_was_never_sent_is_not_withdrawn(listens: bool) -> None:
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        if listens:
            dead.listen()
        async with AsyncClient(f"127.0.0.1:{dead.getsockname()[1]}") as client:
            for call in (
                client.once("s", "k", asyncio.Event().wait),
                client.lock("s", "k").__aenter__(),
            ):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(call, 0.05)
            assert not client._keeper._process_work().withdrawals


def test_a_lock_can_wait_through_an_outage(caplog: pytest.LogCaptureFixture) -> None:
    node = Node()
    node.answers["/v1/acquire"] = lambda: (
        respond(200, ACQUIRED) if "still waiting" in caplog.text else UNSENT
    )
    with (
        node.client(timeout=0.05) as client,
        mock.patch("tenure._internal.lock.waiter.REQUEST_WAIT_MAX", 0),
    ):
        with client.lock("s", "k", wait_through_outage=True):
            assert caplog.text.count("still waiting") == 1
        node.answers["/v1/acquire"] = lambda: respond(
            401, {"code": "unauthenticated", "outcome": "refused"}
        )
        with pytest.raises(Unauthenticated), client.lock("s", "k", wait_through_outage=True):
            pytest.fail("it has no lock")


@pytest.mark.parametrize("started", ["before", "beside", "inside"])
async def test_only_a_thread_of_the_cancelled_block_keeps_its_lock(started: str) -> None:
    async def leave_a_thread(place: str) -> None:
        if place == started:
            job = asyncio.get_running_loop().run_in_executor(None, work)
            await asyncio.to_thread(working.wait)
            job.cancel()

    def work() -> None:
        working.set()
        go.wait(PATIENCE)

    async def block() -> None:
        async with client.lock("s", "k"):
            await leave_a_thread("inside")
            begun.set()
            await asyncio.Event().wait()

    node, begun, working, go = Node(), asyncio.Event(), threading.Event(), threading.Event()
    await leave_a_thread("before")
    async with node.async_client() as client:
        task = asyncio.ensure_future(block())
        await begun.wait()
        await leave_a_thread("beside")
        task.cancel()
        await asyncio.wait([task])
    go.set()
    assert ("release" in paths(node)) == (started != "inside")
