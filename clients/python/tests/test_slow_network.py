"""Networks that are slow or change their leader, and in which no connection has failed."""

import asyncio
import contextlib
import inspect
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from cluster import PATIENCE, wait_for
from scripted import AT
from served import HttpPort, served
from tenure import Acquired, AsyncClient, Client
from tenure._internal.call.route import parse

KINDS = pytest.mark.parametrize("kind", [Client, AsyncClient])


class Gateway(HttpPort):
    """Takes ``setup`` seconds to respond on a new connection, and holds each wait."""

    def __init__(self) -> None:
        super().__init__()
        self.setup = 0.0
        self.used: set[object] = set()
        """The connections that have carried a command."""
        self.has_waiter, self.ends_waits = threading.Event(), threading.Event()
        self.answers["/livez"] = 200, {}
        self.answers["/v1/wait"] = 200, {"outcome": "absent", "at": AT}

    def finish_request(self, request: Any, client_address: Any) -> None:
        request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        time.sleep(self.setup)
        super().finish_request(request, client_address)

    def before_response(self, path: str, connection: object) -> None:
        if path in ("/v1/wait", "/v1/acquire"):
            self.used.add(connection)
        if path == "/v1/wait":
            self.has_waiter.set()
            self.ends_waits.wait(PATIENCE)


@pytest.fixture
def gateways() -> Iterator[dict[str, Gateway]]:
    with contextlib.ExitStack() as stack:
        made = [Gateway() for _ in range(3)]
        yield {stack.enter_context(served(one)): one for one in made}
        for one in made:
            one.ends_waits.set()


async def call(client: Any, method: str, *arguments: Any) -> Any:
    function = getattr(client, method)
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    return await asyncio.to_thread(function, *arguments)


@KINDS
def test_a_leader_change_alone_closes_no_connection(
    gateways: dict[str, Gateway], kind: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a busy machine, an overdue response would be evidence against its connection.
    monkeypatch.setattr("tenure._internal.call.overdue.OVERDUE_MIN", PATIENCE)

    async def run() -> None:
        client = kind(endpoint, follow_leader=False)
        waiter = asyncio.ensure_future(call(client, "wait", "s", "held", 60))
        await asyncio.to_thread(gateway.has_waiter.wait, PATIENCE)
        await call(client, "acquire", "s", "opens a second connection")
        gateway.ends_waits.set()
        await waiter
        gateway.headers["X-Tenure-Leader"] = "new:1"
        await call(client, "acquire", "s", "hears of the change")
        gateway.has_waiter.clear()
        gateway.ends_waits.clear()
        waiter = asyncio.ensure_future(call(client, "wait", "s", "held", 60))
        await asyncio.to_thread(gateway.has_waiter.wait, PATIENCE)
        await call(client, "acquire", "s", "takes the connection from before the change")
        gateway.ends_waits.set()
        await waiter
        assert len(gateway.used) == 2
        await call(client, "aclose" if kind is AsyncClient else "close")

    endpoint, gateway = next(iter(gateways.items()))
    gateway.headers["X-Tenure-Leader"] = "old:1"
    asyncio.run(run())


@KINDS
def test_if_every_dial_is_slow_one_gets_to_finish(gateways: dict[str, Gateway], kind: Any) -> None:
    def are_probed() -> bool:
        return all(("/livez", None) in gateway.seen for gateway in gateways.values())

    async def run() -> None:
        client = kind(list(gateways), follow_leader=False)
        waiter = asyncio.ensure_future(call(client, "wait", "s", "held", 60))
        await asyncio.to_thread(first.has_waiter.wait, PATIENCE)
        # The background thread has its own connections, on which its questions are fast.
        for endpoint in gateways:
            client._cluster.liveness.look(parse(endpoint))
        await asyncio.to_thread(wait_for, are_probed, "the probes")
        for gateway in gateways.values():
            gateway.setup = 0.8
        try:
            assert isinstance(await call(client, "acquire", "s", "k"), Acquired)
        finally:
            first.ends_waits.set()
            await waiter
            await call(client, "aclose" if kind is AsyncClient else "close")

    first = next(iter(gateways.values()))
    asyncio.run(run())


@KINDS
def test_a_slow_dial_to_the_leader_loses_to_another_dial(
    gateways: dict[str, Gateway], kind: Any
) -> None:
    def are_probed() -> bool:
        return all(("/livez", None) in gateway.seen for gateway in gateways.values())

    async def run(silent: str) -> None:
        client = kind(
            [silent, *gateways], follow_leader=False, dial_timeout=3600, send_timeout=3600
        )
        # Questions on these idle connections would show nothing about a dial.
        for endpoint, gateway in gateways.items():
            gateway.headers["X-Tenure-Leader"] = silent
            client._cluster.liveness.look(parse(endpoint))
        await asyncio.to_thread(wait_for, are_probed, "the probes")
        assert isinstance(await call(client, "acquire", "s", "k"), Acquired)
        await call(client, "aclose" if kind is AsyncClient else "close")

    with socket.create_server(("127.0.0.1", 0)) as silent:
        asyncio.run(run(f"127.0.0.1:{silent.getsockname()[1]}"))
