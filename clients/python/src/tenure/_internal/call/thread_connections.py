"""Runs calls over blocking sockets.

No thread is started. A caller that finds room in its lane makes the request itself, and takes along
the sends that have queued there. Their callers sleep until it has the answer.
"""

from __future__ import annotations

import contextlib
import math
import os
import socket
import ssl
import threading
from typing import Any, Callable, TypeVar

from tenure import clock
from tenure._internal.call import handshake, unpatched
from tenure._internal.call.dial import (
    DIAL_TIMED_OUT,
    SILENCE_SECONDS,
    Pool,
    Read,
    Reads,
    check,
    explain,
    hello,
    probe,
)
from tenure._internal.call.dns import Lookups, is_literal
from tenure._internal.call.http1 import NotHttp, Reader, Response
from tenure._internal.call.lanes import GIVEN_UP, Bundle, Lane, Lanes, wake
from tenure._internal.call.liveness import INTERVAL, SilenceWatch
from tenure._internal.call.route import Address
from tenure._internal.call.steps import WAITS, Call, Event, Kind, NoAnswer, Pause, Send
from tenure.cluster import Cluster

T = TypeVar("T")

TICK = 0.005
"""By how many seconds a socket may wait too long."""


class _Connection:
    """A socket. TLS is done in memory, because a context that was made before monkey-patching
    makes sockets that block all greenlets."""

    def __init__(self, address: Address, raw: socket.socket) -> None:
        self.address = address
        self.rested_since = 0.0
        self.is_checked = False
        self._socket = raw
        self._tls: ssl.SSLObject | None = None

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.close()

    def hang_up(self) -> None:
        """Wakes the thread that reads."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def secure(self, context: ssl.SSLContext, until: float) -> None:
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out, server_hostname=self.address.host)
        self._limit(until)
        self._until_done(self._tls.do_handshake)

    def exchange(
        self,
        data: bytes,
        reader: Reads[Read],
        until: float,
        silence: float = math.inf,
        next_look: Callable[[], float | None] = lambda: None,
    ) -> Read:
        """Raises OSError or NotHttp. After that, the connection must not be used. After so many
        seconds of ``silence``, ``next_look`` says for how much longer to wait."""
        self._limit(until)
        if self._tls is not None:
            self._tls.write(data)
            data = self._out.read()
        # A gateway may answer and hang up before it has read a large body.
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(data)
        while True:
            self._limit(until, silence)
            try:
                received = self._receive()
            except socket.timeout:
                if until <= clock.monotonic() or (pause := next_look()) is None:
                    raise
                silence = pause
                continue
            answer = reader.feed(received)
            if answer is not None:
                return answer

    def _receive(self) -> bytes:
        tls = self._tls
        if tls is None:
            return self._socket.recv(65536)
        try:
            return self._until_done(lambda: tls.read(65536))
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            return b""

    def _until_done(self, step: Callable[[], T]) -> T:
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

    def _limit(self, until: float, most: float = math.inf) -> None:
        left = until - clock.monotonic()
        if left <= 0:
            raise socket.timeout("timed out")
        # Setting it is a system call. In whole ticks, it is mostly what it was.
        timeout = math.ceil(min(left, most) / TICK) * TICK
        if timeout != self._socket.gettimeout():
            self._socket.settimeout(timeout)


class _Wakeup:
    """Wakes one sleeping thread or greenlet. ``threading.Event`` costs several times as much."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()
        self._unrung = [True]

    def ring(self) -> None:
        try:
            self._unrung.pop()
        except IndexError:
            return
        self._lock.release()

    def wait(self, seconds: float) -> None:
        self._lock.acquire(timeout=max(0.0, seconds))


class Connections:
    """Connections to a cluster, shared by threads, or by the greenlets of one thread."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lock = unpatched.RLock()
        self._lanes = Lanes(cluster)
        self._pool: Pool[_Connection] = Pool()
        self._lookups = Lookups(is_native=False)
        self.flights: dict[Any, Any] = {}
        """The running calls of ``once``, by name."""

    @staticmethod
    def place() -> tuple[Any, ...]:
        """Callers in the same place can share connections. A forked child must not use those of
        its parent, and a green socket belongs to one thread."""
        return (os.getpid(), unpatched.thread_id() if unpatched.is_green() else None)

    def is_gone(self) -> bool:
        """Whether no caller can come to this place again."""
        return False

    def close(self, until: float = math.inf) -> None:
        """Closes the idle connections, and the others when their requests end. It never waits."""
        pool, self._pool = self._pool, Pool()
        pool.close()

    def drive(self, call: Call[T]) -> T:
        """Runs a call to its end."""
        event: Event | None = None
        try:
            while True:
                step = call.send(event)
                if isinstance(step, Send):
                    self._send([step])
                    event = step.event
                elif isinstance(step, Pause):
                    event, woken = None, _Wakeup()
                    step.wake = woken.ring
                    if not step.is_over:
                        woken.wait(step.seconds)
                else:
                    event = None
                    # One thread makes these requests in turn, so the local ones go first.
                    self._send(sorted(step, key=lambda send: send.kind < Kind.LOOKUP))
        except StopIteration as done:
            value: T = done.value
            return value
        finally:
            call.close()

    def _send(self, sends: list[Send]) -> None:
        try:
            with self._lock:
                lanes = [self._lanes.enter(send) for send in sends]
            for send, lane in zip(sends, lanes):
                while send.event is None:
                    self._advance(send, lane)
        except BaseException:
            with self._lock:
                for send in sends:
                    self._lanes.leave(send)
                answered = [send for send in sends if send.event is not None]
                following = [send for lane in self._lanes.all.values() for send in _next(lane)]
            wake(answered + following)
            raise

    def _advance(self, send: Send, lane: Lane) -> None:
        """Makes the request of a send, or sleeps until something has changed."""
        bundle = None
        events: list[Event] = []
        try:
            with self._lock:
                left = send.until - clock.monotonic()
                if send in lane.queue and left <= 0:
                    lane.expire(send)
                    left = send.until - clock.monotonic()
                if send in lane.queue and lane.room > 0:
                    bundle = lane.take(send)
                elif send.event is None:
                    woken = _Wakeup()
                    send.wake = woken.ring
                    # In flight, it ends with its bundle. A carrier that is stuck must not hold it.
                    left = left if send in lane.queue else send.deadline - clock.monotonic()
                    if left <= 0:
                        send.event = NoAnswer(True, "timed out")
                is_asleep = bundle is None and send.event is None
                following = _next(lane)
            wake(following)
            if is_asleep:
                woken.wait(left)
                send.wake = None
            elif bundle is not None:
                events = bundle.split(self._exchange(bundle))
        finally:
            if bundle is not None:
                events = events or bundle.split(NoAnswer(True, "its sender was interrupted"))
                with self._lock:
                    ended = self._lanes.land(bundle, events) + _next(lane)
                wake(ended)

    def _exchange(self, bundle: Bundle) -> Event:
        address, pool = bundle.address, self._pool
        credential = self._cluster.current_credential()
        if bundle.lane.kind is Kind.HANDSHAKE:
            return self._shake_hands(address, bundle.request(credential), bundle.until)
        connection = pool.take(address) or self._dial(address, bundle.until)
        if not isinstance(connection, _Connection):
            return connection
        response, first = None, bundle.sends[0]
        try:
            if not (data := bundle.request(credential)):
                return GIVEN_UP
            if first.kind in WAITS:
                first.on_end(connection.hang_up)
                silence_watch = SilenceWatch(self._cluster.liveness, address, SILENCE_SECONDS)
                watch = INTERVAL, silence_watch.next_look
            else:
                watch = SILENCE_SECONDS, lambda: self._next_look(bundle)
            response = connection.exchange(data, Reader(), bundle.until, *watch)
        except (OSError, NotHttp) as error:
            return NoAnswer(True, explain(error))
        finally:
            # Without an answer, one may still arrive, and no other request may read it.
            first.hang_up = None
            pool.give(connection, keeps=bool(response and response.keeps and not first.is_over))
        return response

    def _next_look(self, bundle: Bundle) -> float | None:
        """None unless a node that has been silent for long is alive."""
        lives = bundle.lane.kind is Kind.PROBE or self.drive(probe(bundle.address, self._cluster))
        return SILENCE_SECONDS if lives else None

    def _dial(self, address: Address, until: float) -> _Connection | Response | NoAnswer:
        """Opens a connection and checks its node. Returns the connection, or the result of the
        send."""
        limit = min(until, clock.monotonic() + self._cluster.dial_timeout)
        connection = self._try_open(address, limit)
        if isinstance(connection, NoAnswer):
            return connection
        try:
            response = connection.exchange(hello(address, self._cluster), Reader(), limit)
            self._cluster.liveness.heard(address, response)
            obstacle = check(response, self._cluster)
            connection.is_checked = obstacle is None and response.keeps
        except (OSError, NotHttp) as error:
            return NoAnswer(False, explain(error), not isinstance(error, socket.timeout))
        finally:
            if not connection.is_checked:
                connection.close()
        if obstacle is not None or connection.is_checked:
            return obstacle or connection
        return self._try_open(address, min(until, clock.monotonic() + self._cluster.dial_timeout))

    def _try_open(self, address: Address, until: float) -> _Connection | NoAnswer:
        try:
            return self._open(address, until)
        except socket.timeout:
            return NoAnswer(False, DIAL_TIMED_OUT)
        except (OSError, UnicodeError) as error:
            return NoAnswer(False, explain(error))

    def _shake_hands(self, address: Address, data: bytes, until: float) -> bytes | NoAnswer:
        """Sends the handshake to an RPC port. Returns the answer."""
        until = min(until, clock.monotonic() + self._cluster.dial_timeout)
        try:
            with contextlib.closing(self._open(address, until)) as connection:
                with contextlib.suppress(ConnectionError):
                    return connection.exchange(data, handshake.Reader(), until)
                return b""
        except OSError as error:
            return NoAnswer(False, explain(error))

    def _open(self, address: Address, until: float) -> _Connection:
        """Opens a connection. Raises OSError, or UnicodeError for a host name that is none."""
        if is_literal(address.host) or _is_connecting_replaced():
            raw = socket.create_connection((address.host, address.port), _left(until))
        else:
            raw = _connect(self._look_up(address, until), until)
        connection = _Connection(address, raw)
        try:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.tls:
                connection.secure(self._cluster.current_tls(), until)
        except BaseException:
            connection.close()
            raise
        return connection

    def _look_up(self, address: Address, until: float) -> list[Any]:
        woken = _Wakeup()
        with self._lookups.join(address.host, address.port, woken.ring) as wait:
            while (pause := wait.next_pause()) is not None:
                left = _left(until)
                woken.wait(min(pause, left))
                if left <= pause:
                    break
        return wait.addresses()


def _is_connecting_replaced() -> bool:
    """A mock or a tunnel in place of ``create_connection`` must get the host's name."""
    module = getattr(socket.create_connection, "__module__", None)
    return module not in ("socket", "gevent.socket", "eventlet.green.socket")


def _left(until: float) -> float:
    return max(0.001, until - clock.monotonic())


def _connect(found: list[Any], until: float) -> socket.socket:
    """Connects to the first result of ``getaddrinfo`` that accepts."""
    family, kind, protocol, _, target = found[0]
    try:
        with contextlib.ExitStack() as unconnected:
            raw = unconnected.enter_context(socket.socket(family, kind, protocol))
            raw.settimeout(_left(until))
            raw.connect(target)
            unconnected.pop_all()
    except OSError:
        if len(found) == 1:
            raise
        return _connect(found[1:], until)
    return raw


def _next(lane: Lane) -> list[Send]:
    """The send whose sleeping caller should make the next request, if there is room."""
    if lane.room > 0:
        for send in lane.queue:
            if send.wake is not None:
                return [send]
    return []
