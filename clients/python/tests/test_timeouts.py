"""A timeout ends a call, also if a name lookup hangs or the test has stopped the clock."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

import freezegun
import pytest

from cluster import PATIENCE
from tenure import AsyncClient, Client, RecordComplete, Unavailable, testing
from tenure._internal.value.defaults import PAUSE_MAX

KINDS = pytest.mark.parametrize("kind", [Client, AsyncClient])


def get(kind: Any, endpoint: str, timeout: float) -> object:
    async def in_task() -> object:
        async with kind(endpoint, timeout=timeout) as client:
            return await client.get("s", "k")

    if kind is AsyncClient:
        return asyncio.run(in_task())
    with kind(endpoint, timeout=timeout) as client:
        return client.get("s", "k")


def in_time(call: Callable[[], object]) -> object:
    """Fails instead of hanging."""

    def run() -> None:
        try:
            ended.set_result(call())
        except BaseException as error:  # noqa: BLE001 - the test gets it
            ended.set_exception(error)

    ended: Future[object] = Future()
    threading.Thread(target=run, daemon=True).start()
    return ended.result(PATIENCE)


@pytest.fixture
def refusing() -> Iterator[int]:
    """A port on which nothing listens."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


@KINDS
def test_a_name_lookup_that_hangs(kind: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def hang(host: str, *_: object, **__: object) -> list[Any]:
        asked.append(host)
        over.wait()
        return []

    over = threading.Event()
    asked: list[str] = []
    monkeypatch.setattr(socket, "getaddrinfo", hang)
    try:
        with pytest.raises(Unavailable):
            in_time(lambda: get(kind, "node.test:7601", 1.5))
    finally:
        over.set()
    assert asked == ["node.test"]


@KINDS
def test_each_address_of_a_name_is_tried(
    kind: Any, monkeypatch: pytest.MonkeyPatch, refusing: int, tenure_cluster: testing.Cluster
) -> None:
    def resolve(host: str, port: int, *more: Any, **hints: Any) -> list[Any]:
        ports = (refusing, port) if host == "localhost" else (port,)
        return [it for one in ports for it in real("127.0.0.1", one, *more, **hints)]

    real = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    get(kind, tenure_cluster.endpoints[0].replace("127.0.0.1", "localhost"), PATIENCE)


@KINDS
def test_an_unreachable_cluster_under_freezegun(kind: Any, refusing: int) -> None:
    # Without real_asyncio, freezegun also stops every timer of the event loop.
    with freezegun.freeze_time("2030-01-01", real_asyncio=kind is AsyncClient):
        with pytest.raises(Unavailable):
            in_time(lambda: get(kind, f"127.0.0.1:{refusing}", 1.5 * PAUSE_MAX))


def test_the_background_thread_retries_under_freezegun(tenure_cluster: testing.Cluster) -> None:
    def run() -> object:
        with tenure_cluster.client() as client:
            return client.once("s", "k", lambda: 1, return_early=True)

    tenure_cluster.answer("no_leader", "complete", times=3)
    with freezegun.freeze_time("2030-01-01"):
        in_time(run)
    assert isinstance(get(Client, tenure_cluster.endpoints[0], PATIENCE), RecordComplete)
