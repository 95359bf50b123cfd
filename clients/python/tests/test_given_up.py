"""What becomes of a connection whose request is given up, and of a dial that takes long."""

import asyncio
import contextlib
import inspect
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from cluster import PATIENCE
from proxy import read_message
from tenure import AsyncClient, Client, OutcomeUnknown, clock
from tenure._internal.call.blocking_socket import Patience, connect

HELLO = b'HTTP/1.1 200 OK\r\ncontent-length: 18\r\n\r\n{"cluster_id":"c"}'


class Mute:
    """Responds to everything but commands, and notes how the connection of a command ends."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.endings: list[str] = []
        self.has_ended = threading.Event()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection = self.listener.accept()[0]
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as asked, contextlib.suppress(OSError):
            while (head := read_message(asked.readline, asked.read)[0]).startswith(b"GET"):
                connection.sendall(HELLO)
            if head:
                try:
                    asked.read()
                    self.endings.append("closed")
                except ConnectionResetError:
                    self.endings.append("reset")
                self.has_ended.set()


@pytest.fixture
def mute() -> Iterator[Mute]:
    made = Mute()
    yield made
    made.listener.shutdown(socket.SHUT_RDWR)
    made.listener.close()


@pytest.mark.usefixtures("one_try")
@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(("command", "ending"), [("acquire", "reset"), ("complete", "closed")])
def test_only_the_connection_of_an_acquire_is_reset(
    mute: Mute, kind: Any, command: str, ending: str
) -> None:
    """The kernel discards what a reset connection has not delivered."""
    client = kind(mute.endpoint, send_timeout=1)

    async def call() -> None:
        arguments = {"attempt": "mine"} if command == "acquire" else {"token": 7}
        try:
            if inspect.isawaitable(made := getattr(client, command)("s", "k", **arguments)):
                await made
        finally:
            await client.aclose() if kind is AsyncClient else client.close()

    with pytest.raises(OutcomeUnknown):
        asyncio.run(call())
    assert mute.has_ended.wait(PATIENCE)
    assert mute.endings == [ending]


@pytest.fixture
def one_try(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenure._internal.call.delivery._jittered", lambda _: float("inf"))


@pytest.mark.parametrize("accepts", [True, False])
def test_a_blocking_dial_goes_on_after_a_look(accepts: bool) -> None:
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        # Linux ignores further connections while the backlog is full.
        stack.enter_context(socket.create_connection(listener.getsockname()))
        found = socket.AF_INET, socket.SOCK_STREAM, 0, "", listener.getsockname()
        looks: list[None] = []

        def look() -> float:
            looks.append(None)
            if len(looks) == 2:
                listener.accept()[0].close() if accepts else listener.close()
            return 0.05

        patience = Patience(clock.monotonic() + PATIENCE, 0.01, look)
        if accepts:
            assert stack.enter_context(connect(found, patience)).getpeername() == found[4]
        else:
            with pytest.raises(ConnectionRefusedError):
                connect(found, patience)
