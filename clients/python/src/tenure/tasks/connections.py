"""Runs calls over asyncio's streams. When a task is cancelled, its connection is closed, and the
node then drops the waiting request from its queue."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import time
from collections.abc import Coroutine
from typing import Any, TypeVar

from tenure import greeting
from tenure.call import Call, Event, Failed, Greet, Send
from tenure.cluster import Cluster
from tenure.hello import (
    HELLO,
    IDLE_CONNECTIONS,
    IDLE_SECONDS,
    SILENCE_SECONDS,
    Read,
    Reads,
    check,
    explain,
    is_stale,
)
from tenure.http1 import NotHttp, Reader, Response, request
from tenure.route import Address

T = TypeVar("T")


class _Connection:
    def __init__(
        self, address: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self.address = address
        self.reader = reader
        self.writer = writer
        self.rested_since = 0.0

    def close(self) -> None:
        self.writer.transport.abort()

    def is_stale(self) -> bool:
        raw = self.writer.get_extra_info("socket")
        ended = self.writer.is_closing() or self.reader.at_eof()
        return ended or raw is None or is_stale(raw.fileno())

    async def exchange(self, data: bytes, reader: Reads[Read], until: float) -> Read:
        """Raises OSError or NotHttp. After that, the connection must not be used."""
        late = False

        def give_up() -> None:
            nonlocal late
            late = True
            self.close()

        left = max(0.0, until - time.monotonic())
        timer = asyncio.get_running_loop().call_later(left, give_up)
        try:
            self.writer.write(data)
            await self.writer.drain()
            while True:
                answer = reader.feed(await self.reader.read(65536))
                if answer is not None:
                    return answer
        except (OSError, NotHttp):
            if late:
                raise socket.timeout("timed out") from None
            raise
        finally:
            timer.cancel()


class Background:
    """Work that goes on when its caller is cancelled."""

    def __init__(self) -> None:
        # An event loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts such work at once."""
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._end)
        return task

    async def ended(self) -> None:
        """Waits until all of this work in the current event loop has ended."""
        here = asyncio.get_running_loop()
        tasks = {task for task in self._tasks if task.get_loop() is here}
        if tasks:
            await asyncio.wait(tasks)

    def _end(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            # Reads the exception. Otherwise asyncio reports it as never retrieved if the caller is
            # gone.
            task.exception()


async def attend(task: asyncio.Task[T]) -> T:
    """Waits for work in the background. A cancellation ends only the wait."""
    await asyncio.wait({task})
    return task.result()


class Connections:
    """Connections to a cluster, shared by the tasks of one event loop at a time."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.background = Background()
        self._resting: list[_Connection] = []
        self._home: tuple[int, asyncio.AbstractEventLoop] | None = None

    async def close(self) -> None:
        """Waits for the work in the background, and closes all idle connections."""
        try:
            await self.background.ended()
        finally:
            while self._resting:
                self._resting.pop().close()
        # The event loop closes the sockets in its next iteration.
        await asyncio.sleep(0)

    async def drive(self, call: Call[T]) -> T:
        """Runs a call to its end."""
        event: Event = None
        try:
            while True:
                step = call.send(event)
                event = None
                if isinstance(step, Send):
                    event = await self._send_watched(step)
                elif isinstance(step, Greet):
                    event = await self._greet(step)
                else:
                    await asyncio.sleep(step.seconds)
        except StopIteration as done:
            value: T = done.value
            return value
        finally:
            call.close()

    async def _send_watched(self, step: Send) -> Event:
        """Sends a request. If the node is silent for long, checks whether it is alive."""
        if step.budget <= SILENCE_SECONDS:
            return await self._send(step)
        sending = asyncio.ensure_future(self._send(step))
        try:
            while not (await asyncio.wait({sending}, timeout=SILENCE_SECONDS))[0]:
                question = Send(step.address, "GET", "/livez", None, self._cluster.dial_timeout)
                if not isinstance(await self._send(question), Response) and not sending.done():
                    return Failed(True, "the node is silent")
            return sending.result()
        finally:
            sending.cancel()

    async def _send(self, step: Send) -> Event:
        until = time.monotonic() + step.budget
        connection = self._take(step.address)
        if connection is None:
            dialled = await self._dial(step.address, until)
            if not isinstance(dialled, _Connection):
                return dialled
            connection = dialled
        host, credential = step.address.authority, self._cluster.credential
        data = request(step.method, host, step.path, step.body, credential)
        try:
            response = await connection.exchange(data, Reader(), until)
        except (OSError, NotHttp) as error:
            connection.close()
            return Failed(True, str(error) or type(error).__name__)
        except BaseException:
            connection.close()
            raise
        self._give(connection, response)
        return response

    async def _dial(self, address: Address, until: float) -> _Connection | Response | Failed:
        """Opens a connection and checks its node. Returns the connection, or the result of the
        send."""
        until = min(until, time.monotonic() + self._cluster.dial_timeout)
        try:
            connection = await self._open(address, until)
        except (OSError, UnicodeError) as error:
            return Failed(False, explain(error))
        hello = request("GET", address.authority, HELLO, None, self._cluster.credential)
        try:
            response = await connection.exchange(hello, Reader(), until)
        except (OSError, NotHttp) as error:
            connection.close()
            return Failed(False, explain(error), not isinstance(error, socket.timeout))
        except BaseException:
            connection.close()
            raise
        obstacle = check(response, self._cluster)
        if obstacle is None and response.keeps:
            return connection
        connection.close()
        return obstacle or Failed(False, "the node closes connections after one answer")

    async def _greet(self, step: Greet) -> bytes | Failed:
        """Greets an RPC port. Returns the answer."""
        until = time.monotonic() + min(step.budget, self._cluster.dial_timeout)
        hello = greeting.hello(self._cluster.credential)
        try:
            with contextlib.closing(await self._open(step.address, until)) as connection:
                with contextlib.suppress(ConnectionError):
                    return await connection.exchange(hello, greeting.Reader(), until)
                return b""
        except OSError as error:
            return Failed(False, explain(error))

    async def _open(self, address: Address, until: float) -> _Connection:
        """Opens a connection. Raises OSError, or UnicodeError for a host name that is none."""
        tls = (self._cluster.tls or ssl.create_default_context()) if address.tls else None
        opening = asyncio.ensure_future(
            asyncio.open_connection(address.host, address.port, ssl=tls)
        )
        try:
            await asyncio.wait({opening}, timeout=max(0.001, until - time.monotonic()))
        finally:
            if not opening.done():
                opening.cancel()
        if opening.cancelled() or not opening.done():
            raise socket.timeout("timed out")
        reader, writer = opening.result()
        return _Connection(address, reader, writer)

    def _take(self, address: Address) -> _Connection | None:
        home = (os.getpid(), asyncio.get_running_loop())
        if self._home != home:
            # These streams belong to another event loop, or to the parent of a fork.
            self._home, self._resting = home, []
        for place in range(len(self._resting) - 1, -1, -1):
            if self._resting[place].address == address:
                connection = self._resting.pop(place)
                rested = time.monotonic() - connection.rested_since
                if rested < IDLE_SECONDS and not connection.is_stale():
                    return connection
                connection.close()
        return None

    def _give(self, connection: _Connection, response: Response) -> None:
        connection.rested_since = time.monotonic()
        if response.keeps and len(self._resting) < IDLE_CONNECTIONS:
            self._resting.append(connection)
        else:
            connection.close()
