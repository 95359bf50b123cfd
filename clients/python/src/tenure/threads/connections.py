"""Runs calls over blocking sockets. Each call has its own connection, which is kept for later
calls."""

from __future__ import annotations

import contextlib
import math
import os
import socket
import ssl
import threading
import time
from functools import partial
from typing import Callable, TypeVar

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


class Cancelled(Exception):
    """The call was cancelled. Nothing more is sent."""


class Cancel:
    """Cancels a call from another thread. Nothing more is sent after :meth:`cancel` returns."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._cancelled = threading.Event()
        self._socket: socket.socket | None = None

    def cancel(self) -> None:
        """Cancels the call, even while it waits for its answer."""
        with self._lock:
            self._cancelled.set()
            if self._socket is not None:
                with contextlib.suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)

    def is_set(self) -> bool:
        """Whether the call was cancelled."""
        return self._cancelled.is_set()

    def pause(self, seconds: float) -> None:
        """Waits for ``seconds``. Raises :class:`Cancelled` if the call is cancelled."""
        if self._cancelled.wait(seconds):
            raise Cancelled

    def send(self, connection: socket.socket, data: bytes) -> None:
        """Sends ``data``. Raises :class:`Cancelled` if the call was cancelled."""
        with self._lock:
            if self._cancelled.is_set():
                raise Cancelled
            self._socket = connection
            connection.sendall(data)

    def release(self) -> None:
        """Forgets the connection after an exchange, because another call may use it next."""
        with self._lock:
            self._socket = None


class _Connection:
    def __init__(self, address: Address, raw: socket.socket) -> None:
        self.address = address
        self.socket = raw
        self.rested_since = 0.0

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.socket.close()

    def exchange(
        self,
        data: bytes,
        reader: Reads[Read],
        until: float,
        cancel: Cancel | None,
        lives: Callable[[], bool] = lambda: True,
    ) -> Read:
        """Raises OSError, NotHttp or Cancelled. After that, the connection must not be used."""
        self._limit(until)
        try:
            if cancel is None:
                self.socket.sendall(data)
            else:
                cancel.send(self.socket, data)
            while True:
                self._limit(until, SILENCE_SECONDS)
                try:
                    received = self.socket.recv(65536)
                except socket.timeout:
                    if until <= time.monotonic() or not lives():
                        raise
                    continue
                answer = reader.feed(received)
                if answer is not None:
                    return answer
        finally:
            if cancel is not None:
                cancel.release()

    def _limit(self, until: float, most: float = math.inf) -> None:
        left = until - time.monotonic()
        if left <= 0:
            raise socket.timeout("timed out")
        self.socket.settimeout(min(left, most))


class Connections:
    """Connections to a cluster, shared by threads."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lock = threading.Lock()
        self._resting: list[_Connection] = []
        self._process = os.getpid()

    def close(self) -> None:
        """Closes all idle connections."""
        with self._lock:
            resting, self._resting = self._resting, []
        for connection in resting:
            connection.close()

    def drive(self, call: Call[T], cancel: Cancel | None = None) -> T:
        """Runs a call to its end."""
        event: Event = None
        try:
            while True:
                step = call.send(event)
                event = None
                if isinstance(step, Send):
                    event = self._send(step, cancel, partial(self._lives, step.address))
                elif isinstance(step, Greet):
                    event = self._greet(step, cancel)
                elif cancel is not None:
                    cancel.pause(step.seconds)
                else:
                    time.sleep(step.seconds)
        except StopIteration as done:
            value: T = done.value
            return value
        finally:
            call.close()

    def _lives(self, address: Address) -> bool:
        """Whether a node is alive."""
        question = Send(address, "GET", "/livez", None, self._cluster.dial_timeout)
        return isinstance(self._send(question, None, lambda: True), Response)

    def _send(self, step: Send, cancel: Cancel | None, lives: Callable[[], bool]) -> Event:
        until = time.monotonic() + step.budget
        connection = self._take(step.address)
        if connection is None:
            dialled = self._dial(step.address, until, cancel)
            if not isinstance(dialled, _Connection):
                return dialled
            connection = dialled
        host, credential = step.address.authority, self._cluster.credential
        data = request(step.method, host, step.path, step.body, credential)
        try:
            response = connection.exchange(data, Reader(), until, cancel, lives)
        except (OSError, NotHttp) as error:
            connection.close()
            if cancel is not None and cancel.is_set():
                raise Cancelled from error
            return Failed(True, str(error) or type(error).__name__)
        except BaseException:
            # The answer may still arrive, and no other call may read it.
            connection.close()
            raise
        self._give(connection, response)
        return response

    def _dial(
        self, address: Address, until: float, cancel: Cancel | None
    ) -> _Connection | Response | Failed:
        """Opens a connection and checks its node. Returns the connection, or the result of the
        send."""
        until = min(until, time.monotonic() + self._cluster.dial_timeout)
        try:
            connection = self._open(address, until)
        except (OSError, UnicodeError) as error:
            return Failed(False, explain(error))
        hello = request("GET", address.authority, HELLO, None, self._cluster.credential)
        try:
            response = connection.exchange(hello, Reader(), until, cancel)
        except (OSError, NotHttp) as error:
            connection.close()
            if cancel is not None and cancel.is_set():
                raise Cancelled from error
            return Failed(False, explain(error), not isinstance(error, socket.timeout))
        except BaseException:
            connection.close()
            raise
        obstacle = check(response, self._cluster)
        if obstacle is None and response.keeps:
            return connection
        connection.close()
        return obstacle or Failed(False, "the node closes connections after one answer")

    def _greet(self, step: Greet, cancel: Cancel | None) -> bytes | Failed:
        """Greets an RPC port. Returns the answer."""
        until = time.monotonic() + min(step.budget, self._cluster.dial_timeout)
        hello = greeting.hello(self._cluster.credential)
        try:
            with contextlib.closing(self._open(step.address, until)) as connection:
                with contextlib.suppress(ConnectionError):
                    return connection.exchange(hello, greeting.Reader(), until, cancel)
                return b""
        except OSError as error:
            if cancel is not None and cancel.is_set():
                raise Cancelled from error
            return Failed(False, explain(error))

    def _open(self, address: Address, until: float) -> _Connection:
        """Opens a connection. Raises OSError, or UnicodeError for a host name that is none."""
        left = max(0.001, until - time.monotonic())
        raw = socket.create_connection((address.host, address.port), left)
        try:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.tls:
                context = self._cluster.tls or ssl.create_default_context()
                raw = context.wrap_socket(raw, server_hostname=address.host)
        except BaseException:
            raw.close()
            raise
        return _Connection(address, raw)

    def _take(self, address: Address) -> _Connection | None:
        with self._lock:
            if self._process != os.getpid():
                # After a fork, these sockets belong to the parent.
                self._process, self._resting = os.getpid(), []
            for place in range(len(self._resting) - 1, -1, -1):
                if self._resting[place].address == address:
                    connection = self._resting.pop(place)
                    rested = time.monotonic() - connection.rested_since
                    if rested < IDLE_SECONDS and not is_stale(connection.socket.fileno()):
                        return connection
                    connection.close()
        return None

    def _give(self, connection: _Connection, response: Response) -> None:
        connection.rested_since = time.monotonic()
        with self._lock:
            if response.keeps and len(self._resting) < IDLE_CONNECTIONS:
                self._resting.append(connection)
                return
        connection.close()
