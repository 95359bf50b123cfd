"""Runs calls on an event loop. A request on an open connection needs no task and no timer of its
own: one timer watches all deadlines."""

import asyncio
import contextlib
import contextvars
import logging
import math
import os
import socket
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from types import MethodType
from typing import Any, cast

from tenure import clock
from tenure._internal.call import handshake, unpatched
from tenure._internal.call.dial import (
    DIAL_TIMED_OUT,
    SILENCE_SECONDS,
    Pool,
    Reads,
    check,
    discard_unsent,
    explain,
    hello,
    probe,
)
from tenure._internal.call.dns import Lookups, is_literal
from tenure._internal.call.http1 import NotHttp, Reader, Response
from tenure._internal.call.lanes import BATCH_COMMANDS, GIVEN_UP, Bundle, Lane, Lanes, wake
from tenure._internal.call.liveness import INTERVAL, SilenceWatch
from tenure._internal.call.overdue import SILENT, Peer
from tenure._internal.call.route import Address
from tenure._internal.call.steps import WAITS, Call, Event, Kind, NoAnswer, Pause, Send
from tenure.cluster import Cluster

log = logging.getLogger("tenure")


SWEEP = 0.005
"""Fewest seconds between two looks at all deadlines."""
STALL = 0.1
"""The event loop has stalled if it is this many seconds late."""


class _Connection(asyncio.BufferedProtocol):
    def __init__(self, address: Address) -> None:
        self.address, self.peer = address, Peer()
        self.rested_since = 0.0
        self.is_checked = False
        self._transport: asyncio.Transport | None = None
        self._descriptor = -1
        self._buffer = memoryview(bytearray(65536))
        self._asked: tuple[Reads[Any], Callable[[Any], None]] | None = None

    def fileno(self) -> int:
        return self._descriptor

    def close(self) -> None:
        self._asked, self._descriptor = None, -1
        if self._transport is not None:
            self._transport.abort()

    def discard_unsent(self) -> None:
        # A TLS transport loses its socket one turn of the event loop before it reports that.
        raw = self._transport.get_extra_info("socket") if self._transport else None
        if raw is not None and self._descriptor >= 0:
            discard_unsent(raw)

    def ask[Read](self, data: bytes, reader: Reads[Read], done: Callable[[Any], None]) -> None:
        """Sends a request. ``done`` gets the answer, an OSError or NotHttp."""
        assert self._transport is not None
        if self._descriptor < 0:
            done(ConnectionResetError("the connection has ended"))
        else:
            self._asked = reader, done
            self._transport.write(data)

    async def exchange[Read](self, data: bytes, reader: Reads[Read]) -> Read:
        """Raises OSError or NotHttp. After that, the connection must not be used."""
        answered: asyncio.Future[Read | Exception] = asyncio.get_running_loop().create_future()
        self.ask(data, reader, partial(resolve_future, answered))
        answer = await answered
        if isinstance(answer, Exception):
            raise answer
        return answer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._descriptor = transport.get_extra_info("socket").fileno()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._received(bytes(self._buffer[:nbytes]))

    def connection_lost(self, exc: Exception | None) -> None:
        self._descriptor = -1
        self._received(exc or b"")

    def _received(self, data: bytes | Exception) -> None:
        if self._asked is None:
            self.close()
            return
        reader, done = self._asked
        try:
            answer = data if isinstance(data, Exception) else reader.feed(data)
        except NotHttp as error:
            answer = error
        if answer is not None:
            self._asked = None
            done(answer)


def resolve_future(future: asyncio.Future[Any], result: object = None) -> None:
    """Gives a future its result, unless it has ended."""
    if not future.done():
        future.set_result(result)


class _Request:
    """A bundle in flight."""

    def __init__(self, bundle: Bundle, pool: Pool[_Connection]) -> None:
        self.bundle = bundle
        self.pool = pool
        self.connection: _Connection | None = None
        self.task: asyncio.Task[None] | None = None
        """The task that dials the request's node, or checks whether that node is alive."""
        self.until = bundle.until
        self.look_at = min(bundle.until, clock.monotonic() + SILENCE_SECONDS)
        self.silence_watch: SilenceWatch | None = None
        """Watches the node of a wait that has been sent."""
        self.peer: Peer | None = None
        """The other end of its dial or its connection."""
        self.sent_at = self.overdue_at = math.inf
        self.excuses = 3
        """How often a stall may delay it. On a loop that always lags, it must end, too."""

    def delay(self, seconds: float) -> None:
        """Moves its time limits, because the event loop was too busy to give the node a chance."""
        bundle = self.bundle
        for send in bundle.sends:
            send.deadline += seconds if send.queues else 0.0
        bundle.until = min(bundle.until + seconds, *(send.deadline for send in bundle.sends))
        self.until = self.look_at = min(self.until + seconds, bundle.until)
        bundle.lane.moved_at = clock.monotonic()

    def give_back(self, event: Event) -> None:
        """Returns its connection to the pool, or closes it."""
        if (connection := self.connection) is None:
            return
        try:
            if isinstance(event, NoAnswer) and self.bundle.has_only_acquires():
                connection.discard_unsent()
        finally:
            self.pool.give(connection, keeps=isinstance(event, Response) and event.keeps)


class Connections:
    """Connections to a cluster, shared by the tasks of one event loop."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._loop = asyncio.get_running_loop()
        self._lanes = Lanes(cluster)
        self._pool: Pool[_Connection] = Pool()
        self._lookups = Lookups(is_native=True)
        self._own_names: set[tuple[str, int]] = set()
        """The names that only this loop's resolver has known."""
        self._requests: dict[Bundle, _Request] = {}
        self._left: set[Send] = set()
        """Sends in flight whose answers are unwanted."""
        self._started: set[asyncio.Task[Any]] = set()
        self._is_flushing = False
        self._is_alone = True
        """Whether the latest request had no company. Then the next one does not wait for any."""
        self._timer: asyncio.TimerHandle | None = None
        self._sweep_at = math.inf
        self._context = contextvars.Context()
        self.flights: dict[Any, Any] = {}
        """The running calls of ``once``, by name."""

    @staticmethod
    def place() -> tuple[Any, ...]:
        """Callers in the same place can share connections."""
        return (os.getpid(), asyncio.get_running_loop())

    def is_gone(self) -> bool:
        """Whether no caller can come to this place again."""
        return self._loop.is_closed()

    async def close(self, until: float = math.inf) -> None:
        """Closes the idle connections, and the others when their requests end. Waits for the
        calls of :meth:`start`. Up to the time ``until``, it also waits for acquires whose callers
        have left, because a grant must be given back."""
        if self._started:
            await asyncio.wait(self._started)
        self.close_idle()
        while self._expects_answers() and clock.monotonic() < until:  # noqa: ASYNC110 - it is rare
            await asyncio.sleep(SWEEP)
        for request in list(self._requests.values()):
            if self._left.issuperset(request.bundle.sends):
                self._land(request, GIVEN_UP, is_left=True)
        # The event loop closes the sockets in its next iterations.
        for _ in range(3):
            await asyncio.sleep(0)

    def close_idle(self) -> None:
        """Closes the idle connections, and the others when their requests end."""
        pool, self._pool = self._pool, Pool()
        pool.close()

    def _expects_answers(self) -> bool:
        return any(it.event is None and (it.sent_at or not it.is_over) for it in self._left)

    def abort(self) -> None:
        """Ends all requests in flight."""
        for request in list(self._requests.values()):
            self._land(request, NoAnswer(True, "the client was closed"), is_left=True)
        self._left.clear()

    def start[T](self, call: Call[T]) -> asyncio.Task[T]:
        """Runs a call in a task, whether it is awaited or not."""
        task = self._loop.create_task(self.drive(call))
        self._started.add(task)
        task.add_done_callback(self._started.discard)
        return task

    async def drive[T](self, call: Call[T]) -> T:
        """Runs a call to its end."""
        event: Event | None = None
        try:
            while True:
                step = call.send(event)
                if not isinstance(step, Send):
                    event = None
                    await (self._pause(step) if isinstance(step, Pause) else self._stream(step))
                    continue
                try:
                    self._enter(step, is_lone=True)
                    if step.event is None:
                        await self._answer(step)
                except BaseException:
                    self._leave([step])
                    raise
                event = step.event
        except StopIteration as done:
            value: T = done.value
            return value
        finally:
            call.close()

    async def _pause(self, pause: Pause) -> None:
        woken = self._loop.create_future()
        wake_up, thread = partial(resolve_future, woken), unpatched.thread_id()

        def from_any_thread() -> None:
            if unpatched.thread_id() == thread:
                wake_up()
            else:
                with contextlib.suppress(RuntimeError):
                    self._loop.call_soon_threadsafe(wake_up)

        pause.wake = from_any_thread
        timer = self._loop.call_later(0 if pause.is_over else pause.seconds, wake_up)
        try:
            await woken
        finally:
            timer.cancel()
            pause.wake = None

    def _answer(self, send: Send) -> asyncio.Future[None]:
        woken = self._loop.create_future()
        # A partial would be three objects for the garbage collector.
        send.wake = MethodType(resolve_future, woken)
        return woken

    def _enter(self, send: Send, is_lone: bool) -> None:
        lane = self._lanes.enter(send)
        if send.until < self._sweep_at:
            self._watch(send.until)
        if not self._is_flushing:
            if is_lone and self._is_alone and not self._requests:
                self._dispatch(lane)
            else:
                self._flush_soon()
        elif len(lane.queue) == BATCH_COMMANDS:
            # A full batch leaves at once, so the node works while the next one is made.
            self._dispatch(lane)

    async def _stream(self, made: Iterator[Send]) -> None:
        sends: list[Send] = []
        try:
            for send in made:
                sends.append(send)
                self._enter(send, is_lone=False)
            for send in sends:
                if send.event is None:
                    await self._answer(send)
        except BaseException:
            self._leave(sends)
            raise

    def _leave(self, sends: list[Send]) -> None:
        if self._loop.is_closed():
            return
        for send in sends:
            is_in_flight = send.event is None and send not in self._lanes.of(send).queue
            self._lanes.leave(send)
            if is_in_flight and send.kind in WAITS:
                # The node then drops the waiter from its queue.
                request = next(one for one in self._requests.values() if send in one.bundle.sends)
                self._land(request, NoAnswer(True, "its caller has left"), is_left=True)
            elif is_in_flight:
                self._left.add(send)
        wake([send for send in sends if send.event is not None])

    def _flush_soon(self) -> None:
        """Sends after the tasks that are ready have run, so that their commands go together."""
        self._is_flushing = True
        self._loop.call_soon(self._flush, context=self._context)

    def _flush(self) -> None:
        self._is_flushing = False
        for lane in list(self._lanes.all.values()):
            self._dispatch(lane)

    def _dispatch(self, lane: Lane) -> None:
        while lane.queue and lane.room > 0:
            first = next(iter(lane.queue))
            if not first.queues and first.deadline <= clock.monotonic():
                lane.expire(first)
                wake([first])
                continue
            bundle = lane.take(first)
            self._is_alone = len(bundle.sends) == 1 and not self._requests
            request = self._requests[bundle] = _Request(bundle, self._pool)
            is_pooled = lane.kind is not Kind.HANDSHAKE
            connection = self._pool.take(first, self._cluster.overdue) if is_pooled else None
            if connection is None:
                request.task = self._start(self._dial(request))
            else:
                self._ask(request, connection)
            if request.look_at < self._sweep_at:
                self._watch(request.look_at)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return self._context.copy().run(self._loop.create_task, work)

    def _ask(self, request: _Request, connection: _Connection) -> None:
        overdue = self._cluster.overdue

        def done(answer: Response | Exception) -> None:
            if isinstance(answer, Exception):
                self._land(request, NoAnswer(True, explain(answer)))
            else:
                overdue.answered(request.bundle.sends[0], connection.peer, request.sent_at, answer)
                self._land(request, answer)

        def hang_up() -> None:
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(done, ConnectionAbortedError("the wait has ended"))

        request.connection, request.peer = connection, connection.peer
        request.sent_at = clock.monotonic()
        self._look_again(request, request.sent_at + overdue.after)
        if request.bundle.lane.kind in WAITS:
            request.bundle.sends[0].on_end(hang_up)
            request.silence_watch = SilenceWatch(
                self._cluster.liveness, connection.address, SILENCE_SECONDS
            )
            request.look_at = min(request.until, clock.monotonic() + INTERVAL)
            if request.look_at < self._sweep_at:
                self._watch(request.look_at)
        if data := request.bundle.request(self._cluster.current_credential()):
            connection.ask(data, Reader(), done)
        else:
            self._land(request, GIVEN_UP)

    def _land(self, request: _Request, event: Event, is_left: bool = False) -> None:
        bundle = request.bundle
        if self._requests.pop(bundle, None) is None:
            return
        if request.task is not None:
            request.task.cancel()
        try:
            request.give_back(event)
        except Exception:
            # Nothing watches the request any more, so its calls must get their result.
            log.exception("a connection was not closed cleanly")
        if is_left:
            bundle.lane.flying.discard(bundle)
        else:
            wake(self._lanes.land(bundle, bundle.split(event)))
        if self._left:
            self._left = {send for send in self._left if send.event is None}.difference(
                bundle.sends
            )
        if bundle.lane.queue and not self._is_flushing:
            self._flush_soon()

    def _watch(self, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._sweep_at = at
        delay = max(SWEEP, at - clock.monotonic())
        self._timer = self._loop.call_later(delay, self._sweep, context=self._context)

    def _look_again(self, request: _Request, at: float) -> None:
        request.overdue_at = at
        if at < self._sweep_at:
            self._watch(at)

    def _look(self, request: _Request, is_stalled: bool) -> float | NoAnswer:
        """Applies the rules for a slow dial or an overdue response."""
        overdue, first = self._cluster.overdue, request.bundle.sends[0]
        if request.peer is None:
            return math.inf
        if request.connection is not None:
            return overdue.look(request.bundle.strictest(), request.peer, request.sent_at)
        # A dial needs several turns of this loop, so after a stall its node is not to blame.
        if is_stalled and request.until > clock.monotonic():
            return overdue.dial_after
        return overdue.look_at_dial(first, request.peer)

    def _sweep(self) -> None:
        """Ends what is overdue."""
        now = clock.monotonic()
        late, self._timer, self._sweep_at = now - self._sweep_at, None, math.inf
        for request in list(self._requests.values()):
            try:
                self._sweep_request(request, now, late)
            except Exception as error:
                # This timer ends all calls, so one request must not stop it.
                log.exception("a request was given up after an error of the client")
                self._land(request, NoAnswer(request.connection is not None, explain(error)))
        times = [min(it.look_at, it.overdue_at) for it in self._requests.values()]
        for lane in self._lanes.all.values():
            overdue = [send for send in lane.queue if send.until <= now]
            for send in overdue:
                lane.expire(send)
            wake([send for send in overdue if send.event is not None])
            times += [send.until for send in lane.queue]
        if times:
            self._watch(min(times))

    def _sweep_request(self, request: _Request, now: float, late: float) -> None:
        if request.overdue_at <= now or (request.silence_watch and request.look_at <= now):
            if isinstance(verdict := self._look(request, late > STALL), NoAnswer):
                self._land(request, verdict)
                return
            request.overdue_at = now + verdict
        if request.until <= now and late > STALL and request.excuses:
            request.excuses -= 1
            request.delay(late + self._cluster.dial_timeout)
        if request.until <= now:
            is_sent = request.connection is not None
            self._land(request, NoAnswer(is_sent, "timed out" if is_sent else DIAL_TIMED_OUT))
        elif request.look_at <= now and request.silence_watch is not None:
            if (pause := request.silence_watch.next_look()) is None:
                self._land(request, SILENT)
            else:
                request.look_at = min(request.until, now + pause)
        elif request.look_at <= now:
            request.look_at = min(request.until, now + SILENCE_SECONDS)
            if request.connection is not None and request.bundle.lane.kind is not Kind.PROBE:
                request.task = self._start(self._check_silent(request))

    async def _check_silent(self, request: _Request) -> None:
        if not await self.drive(probe(request.bundle.address, self._cluster)):
            self._land(request, SILENT)

    async def _dial(self, request: _Request) -> None:
        """Opens a connection, checks its node, and makes the request."""
        bundle, address = request.bundle, request.bundle.address
        if (stalled := clock.monotonic() - bundle.began) > STALL:
            request.delay(stalled)
        limit = self._cluster.dial_timeout
        request.until = min(bundle.until, clock.monotonic() + limit)
        request.look_at = min(request.look_at, request.until)
        self._watch(min(self._sweep_at, request.look_at))
        connection, is_open = _Connection(address), False
        obstacle: Event | None = NoAnswer(False, "the dial was cancelled")
        try:
            await self._open(connection, request)
            is_open = True
            found = await self._introduce(connection, bundle)
            if found is None and not connection.is_checked:
                connection.close()
                connection, is_open = _Connection(address), False
                request.until = min(bundle.until, clock.monotonic() + limit)
                await self._open(connection, request)
            obstacle = found
        except (OSError, UnicodeError, NotHttp) as error:
            is_no_http = is_open and not isinstance(error, socket.timeout)
            obstacle = NoAnswer(False, explain(error), is_no_http)
        finally:
            request.task = None
            if obstacle is not None or bundle not in self._requests:
                connection.close()
            if obstacle is not None and not self._loop.is_closed():
                self._land(request, obstacle)
        if bundle in self._requests:
            request.until = bundle.until
            request.look_at = min(bundle.until, clock.monotonic() + SILENCE_SECONDS)
            self._ask(request, connection)

    async def _open(self, connection: _Connection, request: _Request) -> None:
        host, port, is_tls = connection.address
        tls, overdue = self._cluster.current_tls() if is_tls else None, self._cluster.overdue
        request.peer = connection.peer
        self._look_again(request, clock.monotonic() + overdue.dial_after)
        if is_literal(host):
            overdue.dialling(connection.peer, connection.address, (host, port))
            await self._loop.create_connection(lambda: connection, host, port, ssl=tls)
            return
        found = overdue.ordered(request.bundle.sends[0], await self._look_up(host, port))
        raw = await self._connect(found, connection)
        await self._loop.create_connection(
            lambda: connection, sock=raw, ssl=tls, server_hostname=host if is_tls else None
        )

    async def _look_up(self, host: str, port: int) -> list[Any]:
        """The loop's own lookups would fill the application's executor, and delay its shutdown."""
        woken = self._loop.create_future()
        wake_up = partial(self._loop.call_soon_threadsafe, resolve_future, woken)
        with self._lookups.join(host, port, wake_up) as wait:
            while (pause := wait.next_pause()) is not None:
                await asyncio.wait([woken], timeout=pause)
        name, answers = (host, port), self._cluster.loop_answers
        try:
            found = wait.addresses()
        except socket.gaierror as error:
            # In an outage, a loop that falls back to the system would hang in its executor.
            if error.errno != socket.EAI_AGAIN and _has_own_resolver(self._loop):
                # It may raise errors of its own, which must not end the call.
                with contextlib.suppress(Exception):
                    if found := await self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM):
                        self._own_names.add(name)
                        answers[name] = found
                        return found
            # Heartbeats cannot ask the application's loop, which an action may be blocking.
            if name not in self._own_names and (last := answers.get(name)):
                return last
            raise
        answers.pop(name, None)
        return found

    async def _connect(self, found: list[Any], connection: _Connection) -> socket.socket:
        """Connects to the first result of ``getaddrinfo`` that accepts."""
        family, kind, protocol, _, target = found[0]
        self._cluster.overdue.dialling(connection.peer, connection.address, target)
        try:
            with contextlib.ExitStack() as unconnected:
                raw = unconnected.enter_context(socket.socket(family, kind, protocol))
                raw.setblocking(False)
                await self._loop.sock_connect(raw, target)
                unconnected.pop_all()
        except OSError:
            if len(found) == 1:
                raise
            return await self._connect(found[1:], connection)
        return raw

    async def _introduce(self, connection: _Connection, bundle: Bundle) -> Event | None:
        """The first exchange. None if the request may follow, else its result."""
        if bundle.lane.kind is not Kind.HANDSHAKE:
            response = await connection.exchange(hello(bundle.address, self._cluster), Reader())
            connection.is_checked = response.keeps
            self._cluster.liveness.heard(bundle.address, response)
            if (obstacle := check(response, self._cluster)) is None:
                self._cluster.overdue.connected(connection.peer, response)
            return obstacle
        with contextlib.suppress(ConnectionError):
            data = bundle.request(self._cluster.current_credential())
            return await connection.exchange(data, handshake.Reader())
        return b""


def _has_own_resolver(loop: asyncio.AbstractEventLoop) -> bool:
    """The loops of asyncio and uvloop would only ask the system again."""
    module = getattr(loop.getaddrinfo, "__module__", None)
    is_wrapped = hasattr(loop.getaddrinfo, "__wrapped__")
    return is_wrapped or module not in ("asyncio.base_events", "uvloop.loop")
