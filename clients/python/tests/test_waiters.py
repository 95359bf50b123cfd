"""Tests of waiters that outnumber their sockets."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any
from urllib.request import urlopen

import pytest

from cluster import PATIENCE, wait_for
from tenure import AsyncClient, Client, testing

if TYPE_CHECKING:
    from collections.abc import Iterator


KINDS = pytest.mark.parametrize("kind", [Client, AsyncClient])


@contextlib.contextmanager
def waiting(kind: Any, endpoints: list[str], **settings: Any) -> Iterator[Any]:
    """Yields a function that makes one client wait for a lock. It returns a future."""

    def take(key: str) -> bool:
        with client.lock("s", key) as lock:
            return bool(lock.may_have_run)

    async def take_in_task(key: str) -> bool:
        async with client.lock("s", key) as lock:
            return bool(lock.may_have_run)

    client = kind(endpoints, **settings)
    with ThreadPoolExecutor(64) as pool:
        if kind is Client:
            with contextlib.closing(client):
                yield lambda key: pool.submit(take, key)
            return
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            running = pool.submit(loop.run_forever)
            try:
                yield lambda key: asyncio.run_coroutine_threadsafe(take_in_task(key), loop)
            finally:
                asyncio.run_coroutine_threadsafe(client.aclose(), loop).result()
                loop.call_soon_threadsafe(loop.stop)
                running.result()


def hold(client: Client, key: str) -> int:
    return client.lease("s", key, lease=600).token


@KINDS
def test_a_lock_gets_its_turn_although_other_locks_have_all_sockets(
    kind: Any, key: str, monkeypatch: pytest.MonkeyPatch, tenure_cluster: testing.Cluster
) -> None:
    def contend() -> None:
        while not done.is_set():
            with rivals.lock("s", key):
                done.wait(0.02)

    def waiters() -> int:
        with urlopen(f"http://{tenure_cluster.endpoints[0]}/metrics") as response:
            return int(response.read().split(b"\ntenure_waiters ")[1].split()[0])

    done = threading.Event()
    with tenure_cluster.client() as rivals, ThreadPoolExecutor(5) as pool:
        # With 32 files, a client has 8 sockets for locks.
        monkeypatch.setattr("os.sysconf", lambda _: 32)
        with waiting(kind, tenure_cluster.endpoints) as wait:
            for number in range(12):
                hold(rivals, f"idle {number}")
                wait(f"idle {number}")
            wait_for(lambda: waiters() == 8, "all sockets are in use")
            # The lock passes from rival to rival, so a caller that polls never finds it free.
            contending = [pool.submit(contend) for _ in range(5)]
            try:
                wait_for(lambda: waiters() >= 11, "the rivals queue")
                assert wait(key).result(PATIENCE) is False
                assert waiters() <= 8 + 5
            finally:
                done.set()
        for one in contending:
            one.result()
