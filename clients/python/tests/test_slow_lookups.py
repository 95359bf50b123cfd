"""Host names whose lookups hang, outlast a dial, or succeed only in the event loop."""

import asyncio
import socket
import threading
import time
from collections.abc import Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from cluster import PATIENCE
from tenure import Absent, AsyncClient, Client, testing
from tenure._internal.call import dns, unpatched
from test_receipts import lease
from test_timeouts import KINDS

UNKNOWN = socket.gaierror(socket.EAI_NONAME, "unknown")


def loopback(port: int) -> list[Any]:
    return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with testing.Cluster() as node:
        yield int(node.endpoints[0].rpartition(":")[2])


async def responds(kind: Any, endpoints: str, **settings: Any) -> bool:
    client = kind(endpoints, timeout=PATIENCE, follow_leader=False, **settings)
    if kind is Client:
        with client:
            return isinstance(client.get("s", "k"), Absent)
    async with client:
        return isinstance(await client.get("s", "k"), Absent)


@KINDS
@pytest.mark.parametrize("dial_timeout", [0.2, PATIENCE])
def test_only_the_first_lookup_hangs(
    kind: Any, dial_timeout: float, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolve(*_: object) -> list[Any]:
        if next(first, False):
            over.wait()
        return loopback(port)

    first, over = iter([True]), threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(dns, "RETRY_SECONDS", 0.3, raising=False)
    try:
        assert asyncio.run(responds(kind, f"localhost:{port}", dial_timeout=dial_timeout))
    finally:
        over.set()


@KINDS
def test_each_lookup_outlasts_its_dial(
    kind: Any, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolve(*name: object) -> list[Any]:
        """Returns once the client has turned to another name."""
        with turned:
            asked.append(name)
            turned.notify_all()
            turned.wait_for(lambda: asked[-1] != name, PATIENCE)
        return loopback(port)

    turned = threading.Condition()
    asked: list[object] = []
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    endpoints = ",".join(f"localhost:{number}" for number in (1, 2, 3))
    assert asyncio.run(responds(kind, endpoints, dial_timeout=0.2))


@pytest.mark.anyio
@pytest.mark.parametrize("knows", ["system", "loop", "nobody"])
async def test_a_loop_with_its_own_resolver(
    knows: str, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolver(who: str, error: Exception) -> Any:
        return {"return_value": loopback(port)} if knows == who else {"side_effect": error}

    own = mock.AsyncMock(**resolver("loop", KeyError()))
    monkeypatch.setattr(socket, "getaddrinfo", mock.Mock(**resolver("system", UNKNOWN)))
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", own)
    other = f",127.0.0.1:{port}" if knows == "nobody" else ""
    assert await responds(AsyncClient, f"localhost:{port}{other}")
    assert not (knows == "system" and own.called)


@pytest.mark.anyio
async def test_a_dns_outage_stays_out_of_the_loops_executor(
    port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = mock.Mock(side_effect=[socket.gaierror(socket.EAI_AGAIN, "outage"), loopback(port)])
    monkeypatch.setattr(socket, "getaddrinfo", system)
    own = mock.AsyncMock(side_effect=UNKNOWN)
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", own)
    assert await responds(AsyncClient, f"localhost:{port}")
    own.assert_not_called()


@pytest.mark.anyio
async def test_heartbeats_use_the_answer_of_the_loops_resolver(
    port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def outlast_the_lease() -> bool:
        time.sleep(2)
        return lease().lost.is_set()

    monkeypatch.setattr(socket, "getaddrinfo", mock.Mock(side_effect=UNKNOWN))
    own = mock.AsyncMock(return_value=loopback(port))
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", own)
    async with AsyncClient(f"localhost:{port}", follow_leader=False, record_within=1) as client:
        action = partial(asyncio.to_thread, outlast_the_lease)
        assert (await client.once("s", "long", action, lease=1.5)).value is False


class Resolver:
    """The test moves the clock, and ends each lookup."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self._resolve = 0.0, mock.Mock()
        self.started: list[Any] = []
        self.join = partial(dns.Lookups(is_native=False).join, "node.test", 1, bool)
        threads = SimpleNamespace(start_new_thread=lambda *call: self.started.append(call))
        monkeypatch.setattr(dns, "_thread", threads)
        monkeypatch.setattr(dns, "clock", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(socket, "getaddrinfo", self._resolve)

    def end(self, number: int, result: object) -> None:
        run, arguments = self.started[number]
        self._resolve.side_effect = [result]
        run(*arguments)

    def must_wait(self, at: float) -> bool:
        self.now = at
        with self.join() as wait:
            return wait.next_pause() is not None


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Resolver:
    return Resolver(monkeypatch)


def test_a_name_gets_a_lookup_every_two_seconds_up_to_three(resolver: Resolver) -> None:
    for at, count in {0: 1, 1.9: 1, 2: 2, 3.9: 2, 4: 3, 60: 3}.items():
        assert (resolver.must_wait(at), len(resolver.started)) == (True, count)


def test_under_gevent_all_names_share_two_extra_lookups(
    resolver: Resolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    def look_up_five(at: float) -> int:
        resolver.now = at
        for number in range(5):
            with lookups.join(f"node{number}.test", 1, bool) as wait:
                assert wait.next_pause()
        return len(resolver.started)

    monkeypatch.setattr(unpatched, "is_green", lambda: True)
    lookups = dns.Lookups(is_native=False)
    assert [look_up_five(at) for at in (0, 2, 4, 60)] == [5, 7, 7, 7]
    resolver.end(0, UNKNOWN)
    assert look_up_five(62) == 8
    monkeypatch.setattr(unpatched, "is_green", lambda: False)
    lookups = dns.Lookups(is_native=False)
    assert [look_up_five(at) - 8 for at in (70, 72, 74, 76)] == [5, 10, 15, 15]


def test_an_unawaited_result_serves_once_and_only_while_it_is_fresh(resolver: Resolver) -> None:
    assert resolver.must_wait(0)
    resolver.end(0, loopback(1))
    assert [resolver.must_wait(4), resolver.must_wait(4)] == [False, True]
    resolver.end(1, loopback(1))
    assert resolver.must_wait(9)
    resolver.end(2, UNKNOWN)
    assert resolver.must_wait(9)


def test_a_later_failure_does_not_hide_a_slow_success(resolver: Resolver) -> None:
    assert resolver.must_wait(-2)
    resolver.now = 0
    with resolver.join() as wait:
        assert wait.next_pause()
        resolver.end(1, UNKNOWN)
        assert wait.next_pause()
        resolver.end(0, loopback(1))
        assert (wait.next_pause(), wait.addresses()) == (None, loopback(1))
    assert resolver.must_wait(0), "an awaited result is not cached"


def test_later_lookups_do_not_delay_a_slow_failure(resolver: Resolver) -> None:
    with resolver.join() as wait:
        assert wait.next_pause()
        assert resolver.must_wait(2)
        resolver.end(0, UNKNOWN)
        assert wait.next_pause() is None
    with pytest.raises(socket.gaierror, match="unknown"):
        wait.addresses()
