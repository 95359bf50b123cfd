"""Each call of an AsyncClient ends, whatever happens in the timer that watches the deadlines."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from cluster import PATIENCE
from tenure import AsyncClient, OutcomeUnknown
from tenure._internal.call import overdue, task_connections
from test_secured import certificates  # noqa: F401 - a fixture

HELLO = b'HTTP/1.1 200 OK\r\ncontent-length: 18\r\n\r\n{"cluster_id":"c"}'


class Mute:
    """A node that responds to everything but commands."""

    def __init__(self) -> None:
        self.commands: asyncio.Queue[asyncio.StreamWriter]
        self.writers: list[asyncio.StreamWriter] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        while line := await reader.readline():
            if line.startswith(b"POST"):
                self.commands.put_nowait(writer)
                return
            if line == b"\r\n":
                writer.write(HELLO)

    def run(
        self, body: Callable[[str], Awaitable[None]], tls: ssl.SSLContext | None = None
    ) -> None:
        async def main() -> None:
            self.commands = asyncio.Queue()
            server = await asyncio.start_server(self.serve, "127.0.0.1", 0, ssl=tls)
            try:
                endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
                await asyncio.wait_for(body(endpoint), PATIENCE)
            finally:
                server.close()
                for writer in self.writers:
                    writer.transport.abort()
                await asyncio.sleep(0)

        asyncio.run(main())


@pytest.fixture(autouse=True)
def _one_try(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenure._internal.call.delivery._jittered", lambda _: float("inf"))


@pytest.mark.parametrize("turns", range(8))
def test_an_acquire_is_given_up_while_its_tls_connection_ends(
    certificates: Path,  # noqa: F811
    turns: int,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """For one turn of the event loop, a transport that is closing has no socket."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificates / "node.crt", certificates / "node.key")

    async def body(endpoint: str) -> None:
        async with AsyncClient(endpoint, ca=certificates / "node.crt") as client:
            call = asyncio.ensure_future(client.acquire("s", "k", attempt="mine"))
            (await node.commands.get()).transport.abort()
            for _ in range(turns):
                await asyncio.sleep(0)
            connections: Any = client._connections()
            for request in list(connections._requests.values()):
                connections._land(request, overdue.SILENT)
            with pytest.raises(OutcomeUnknown):
                await call

    node = Mute()
    node.run(body, tls)
    assert not caplog.records


@pytest.mark.parametrize(
    ("owner", "name"), [(overdue.Overdue, "look"), (task_connections, "discard_unsent")]
)
def test_an_error_in_the_timer_is_logged_and_all_calls_end(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, owner: object, name: str
) -> None:
    def fail(*_: object) -> None:
        raise AttributeError("a defect")

    async def body(endpoint: str) -> None:
        async with AsyncClient(endpoint, send_timeout=1) as client:
            monkeypatch.setattr(owner, name, fail)
            first = asyncio.ensure_future(client.acquire("s", "first", attempt="first"))
            await node.commands.get()
            second = client.acquire("s", "second", attempt="second")
            ends = await asyncio.gather(first, second, return_exceptions=True)
            assert [type(end) for end in ends] == [OutcomeUnknown] * 2

    node = Mute()
    node.run(body)
    assert "a defect" in caplog.text
