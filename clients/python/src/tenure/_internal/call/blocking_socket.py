"""A connection over a blocking socket, whose waits stop now and then for a look at the node."""

import contextlib
import errno
import math
import os
import selectors
import socket
import ssl
from collections.abc import Callable
from typing import Any

from tenure import clock
from tenure._internal.call.dial import Reads, discard_unsent
from tenure._internal.call.overdue import Peer
from tenure._internal.call.route import Address
from tenure._internal.call.steps import NoAnswer

TICK = 0.005
"""By how many seconds a socket may wait too long."""


class GivenUp(Exception):
    """A look has ended a wait."""

    def __init__(self, result: NoAnswer) -> None:
        super().__init__(result.why)
        self.result = result


class Patience:
    """Runs blocking steps up to the time ``until``. After ``pause`` seconds without progress,
    ``look`` returns the seconds until its next call, or the reason to give up."""

    def __init__(
        self,
        until: float,
        pause: float = math.inf,
        look: Callable[[], float | NoAnswer] = lambda: math.inf,
    ) -> None:
        self.until, self._pause, self._look = until, pause, look

    def run[T](self, raw: socket.socket, step: Callable[..., T], *arguments: Any) -> T:
        """Repeats a step on this socket while it times out. Raises :class:`GivenUp`."""
        while (left := self.until - clock.monotonic()) > 0:
            # Setting it is a system call. In whole ticks, it is mostly what it was.
            timeout = max(1, math.ceil(min(left, self._pause) / TICK)) * TICK
            if timeout != raw.gettimeout():
                raw.settimeout(timeout)
            try:
                return step(*arguments)
            except TimeoutError:
                if self.until <= clock.monotonic():
                    raise
            if isinstance(verdict := self._look(), NoAnswer):
                raise GivenUp(verdict)
            self._pause = verdict
        raise TimeoutError("timed out")


def connect(found: Any, patience: Patience) -> socket.socket:
    """Connects to one result of ``getaddrinfo``."""
    family, kind, protocol, _, target = found
    with contextlib.ExitStack() as unconnected:
        raw = socket.socket(family, kind, protocol)
        # `enter_context` imports, which fails in a finalizer at the exit.
        unconnected.callback(raw.close)
        if type(raw).__module__.partition(".")[0] in ("socket", "gevent", "eventlet"):
            patience.run(raw, _continue_connecting, raw, target)
        else:
            # Another library's socket, such as a SOCKS tunnel, cannot continue after a timeout.
            raw.settimeout(max(TICK, patience.until - clock.monotonic()))
            raw.connect(target)
        unconnected.pop_all()
    return raw


def _continue_connecting(raw: socket.socket, target: Any) -> None:
    """After a timeout, the kernel goes on connecting. A green socket waits for that by itself."""
    try:
        raw.connect(target)
    except OSError as error:
        if error.errno == errno.EISCONN:
            return
        if error.errno != errno.EALREADY:
            raise
    else:
        return
    with selectors.DefaultSelector() as selector:
        selector.register(raw, selectors.EVENT_WRITE)
        if not selector.select(raw.gettimeout()):
            raise TimeoutError("timed out")
    if code := raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))


class Connection:
    """A socket. TLS is done in memory, because a context that was made before monkey-patching
    makes sockets that block all greenlets."""

    def __init__(self, address: Address, raw: socket.socket, peer: Peer) -> None:
        self.address, self.peer = address, peer
        self.rested_since = 0.0
        self.is_checked = False
        self._socket = raw
        self._tls: ssl.SSLObject | None = None

    def fileno(self) -> int:
        """The file descriptor, or -1 if the connection is closed."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the connection."""
        with contextlib.suppress(OSError):
            self._socket.close()

    def discard_unsent(self) -> None:
        """Makes :meth:`close` reset the connection."""
        discard_unsent(self._socket)

    def hang_up(self) -> None:
        """Wakes the thread that reads."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def secure(self, context: ssl.SSLContext, patience: Patience) -> None:
        """Makes the TLS handshake."""
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out, server_hostname=self.address.host)
        patience.run(self._socket, self._until_done, self._tls.do_handshake)

    def exchange[Read](self, data: bytes, reader: Reads[Read], patience: Patience) -> Read:
        """Raises OSError, NotHttp or GivenUp. After that, the connection must not be used."""
        if self._tls is not None:
            self._tls.write(data)
            data = self._out.read()
        raw, unsent = self._socket, memoryview(data)
        # A gateway may answer and hang up before it has read a large body.
        with contextlib.suppress(ConnectionError):
            while unsent:
                unsent = unsent[patience.run(raw, raw.send, unsent) :]
        while True:
            answer = reader.feed(patience.run(raw, self._receive))
            if answer is not None:
                return answer

    def _receive(self) -> bytes:
        tls = self._tls
        if tls is None:
            return self._socket.recv(65536)
        try:
            return self._until_done(lambda: tls.read(65536))
        except ssl.SSLEOFError, ssl.SSLZeroReturnError:
            return b""

    def _until_done[T](self, step: Callable[[], T]) -> T:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                if self._out.pending:
                    self._socket.sendall(self._out.read())
                if received := self._socket.recv(65536):
                    self._in.write(received)
                else:
                    self._in.write_eof()
