"""Runs calls over blocking sockets.

No thread is started. A caller that finds room in its lane makes the request itself, and takes along
the sends that have queued there. Their callers sleep until it has the answer.
"""

import contextlib
import math
import os
import socket
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from tenure import clock
from tenure._internal.call import handshake, unpatched
from tenure._internal.call.blocking_socket import Connection, GivenUp, Patience, connect
from tenure._internal.call.dial import (
    DIAL_TIMED_OUT,
    SILENCE_SECONDS,
    Pool,
    check,
    explain,
    hello,
    probe,
)
from tenure._internal.call.dns import Lookups, is_literal
from tenure._internal.call.http1 import NotHttp, Reader, Response
from tenure._internal.call.lanes import GIVEN_UP, Bundle, Lane, Lanes, wake
from tenure._internal.call.liveness import INTERVAL, SilenceWatch
from tenure._internal.call.overdue import SILENT, Peer
from tenure._internal.call.route import Address
from tenure._internal.call.steps import WAITS, Call, Event, Kind, NoAnswer, Pause, Send
from tenure.cluster import Cluster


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
        self._pool: Pool[Connection] = Pool()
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

    def drive[T](self, call: Call[T]) -> T:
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
        first, pool, overdue = bundle.sends[0], self._pool, self._cluster.overdue
        credential = self._cluster.current_credential()
        if bundle.lane.kind is Kind.HANDSHAKE:
            return self._shake_hands(first, bundle.request(credential), bundle.until)
        connection = pool.take(first, overdue) or self._dial(first, bundle.until)
        if not isinstance(connection, Connection):
            return connection
        response, began = None, clock.monotonic()
        try:
            if not (data := bundle.request(credential)):
                return GIVEN_UP
            if first.kind in WAITS:
                first.on_end(connection.hang_up)
            look = self._watch(bundle, connection.peer, began)
            patience = Patience(bundle.until, overdue.after, look)
            response = connection.exchange(data, Reader(), patience)
            overdue.answered(first, connection.peer, began, response)
        except GivenUp as given_up:
            return given_up.result
        except (OSError, NotHttp) as error:
            return NoAnswer(True, explain(error))
        finally:
            first.hang_up = None
            if response is None and bundle.has_only_acquires():
                connection.discard_unsent()
            # Without an answer, one may still arrive, and no other request may read it.
            pool.give(connection, keeps=bool(response and response.keeps and not first.is_over))
        return response

    def _watch(self, bundle: Bundle, peer: Peer, began: float) -> Callable[[], float | NoAnswer]:
        """The look at a request without a response: the rules for an overdue one, and those for
        a long silence."""
        first, silence_watch, due = bundle.sends[0], None, began + SILENCE_SECONDS
        if first.kind in WAITS:
            silence_watch = SilenceWatch(self._cluster.liveness, first.address, SILENCE_SECONDS)
            due = began + INTERVAL

        def look() -> float | NoAnswer:
            nonlocal due
            if clock.monotonic() >= due:
                pause = silence_watch.next_look() if silence_watch else self._next_look(bundle)
                if pause is None:
                    return SILENT
                due = clock.monotonic() + pause
            verdict = self._cluster.overdue.look(bundle.strictest(), peer, began)
            if isinstance(verdict, NoAnswer):
                return verdict
            return min(verdict, due - clock.monotonic())

        return look

    def _next_look(self, bundle: Bundle) -> float | None:
        """None unless a node that has been silent for long is alive."""
        lives = bundle.lane.kind is Kind.PROBE or self.drive(probe(bundle.address, self._cluster))
        return SILENCE_SECONDS if lives else None

    def _dial(self, send: Send, until: float) -> Connection | Response | NoAnswer:
        """Opens a connection and checks its node. Returns the connection, or the result of the
        send."""
        address, peer = send.address, Peer()
        patience = self._dial_patience(send, peer, until)
        connection = self._try_open(send, peer, patience)
        if isinstance(connection, NoAnswer):
            return connection
        try:
            response = connection.exchange(hello(address, self._cluster), Reader(), patience)
            self._cluster.liveness.heard(address, response)
            if (obstacle := check(response, self._cluster)) is None:
                self._cluster.overdue.connected(peer, response)
            connection.is_checked = obstacle is None and response.keeps
        except GivenUp as given_up:
            return given_up.result
        except (OSError, NotHttp) as error:
            return NoAnswer(False, explain(error), not isinstance(error, socket.timeout))
        finally:
            if not connection.is_checked:
                connection.close()
        if obstacle is not None or connection.is_checked:
            return obstacle or connection
        peer = Peer()
        return self._try_open(send, peer, self._dial_patience(send, peer, until))

    def _dial_patience(self, send: Send, peer: Peer, until: float) -> Patience:
        overdue = self._cluster.overdue
        limit = clock.monotonic() + self._cluster.dial_timeout
        look = partial(overdue.look_at_dial, send, peer)
        return Patience(min(until, limit), overdue.dial_after, look)

    def _try_open(self, send: Send, peer: Peer, patience: Patience) -> Connection | NoAnswer:
        try:
            return self._open(send, peer, patience)
        except GivenUp as given_up:
            return given_up.result
        except TimeoutError:
            return NoAnswer(False, DIAL_TIMED_OUT)
        except (OSError, UnicodeError) as error:
            return NoAnswer(False, explain(error))

    def _shake_hands(self, send: Send, data: bytes, until: float) -> bytes | NoAnswer:
        """Sends the handshake to an RPC port. Returns the answer."""
        patience = Patience(min(until, clock.monotonic() + self._cluster.dial_timeout))
        try:
            with contextlib.closing(self._open(send, Peer(), patience)) as connection:
                with contextlib.suppress(ConnectionError):
                    return connection.exchange(data, handshake.Reader(), patience)
                return b""
        except OSError as error:
            return NoAnswer(False, explain(error))

    def _open(self, send: Send, peer: Peer, patience: Patience) -> Connection:
        """Opens a connection. Raises OSError, GivenUp, or UnicodeError for an invalid host name."""
        address, overdue = send.address, self._cluster.overdue
        host_and_port = address.host, address.port
        if _is_connecting_replaced():
            overdue.dialling(peer, address, host_and_port)
            raw = socket.create_connection(host_and_port, _left(patience.until))
        elif is_literal(address.host):
            family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
            found = [(family, socket.SOCK_STREAM, 0, "", host_and_port)]
            raw = self._connect(found, address, peer, patience)
        else:
            found = overdue.ordered(send, self._look_up(address, patience.until))
            raw = self._connect(found, address, peer, patience)
        connection = Connection(address, raw, peer)
        try:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.tls:
                connection.secure(self._cluster.current_tls(), patience)
        except BaseException:
            connection.close()
            raise
        return connection

    def _connect(
        self, found: list[Any], address: Address, peer: Peer, patience: Patience
    ) -> socket.socket:
        """Connects to the first result of ``getaddrinfo`` that accepts."""
        self._cluster.overdue.dialling(peer, address, found[0][4])
        try:
            return connect(found[0], patience)
        except OSError:
            if len(found) == 1 or patience.until <= clock.monotonic():
                raise
            return self._connect(found[1:], address, peer, patience)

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


def _next(lane: Lane) -> list[Send]:
    """The send whose sleeping caller should make the next request, if there is room."""
    if lane.room > 0:
        for send in lane.queue:
            if send.wake is not None:
                return [send]
    return []
