"""The background thread of a client. It sends all heartbeats, and the commands that are owed.

It is a thread of the operating system with its own event loop and connections. So an action that
blocks its thread, its event loop or all greenlets does not stop the heartbeats. A call costs it
nothing until a heartbeat is due.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import contextvars
import logging
import math
import os
import selectors
import threading
import weakref
from typing import Any, Callable

from tenure import clock, native
from tenure.cluster import Cluster
from tenure.holding import Holding
from tenure.steps import Call, Pause
from tenure.tasks.connections import Connections, resolve_future

log = logging.getLogger("tenure")

LINGER = 10.0
"""Most seconds between two looks at the leases. The thread ends if none has come meanwhile."""


class Keeper:
    """Keeps the leases of one client. Its thread starts with the first one."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.connect: Callable[[Cluster], Connections] = Connections
        self._shifts: dict[int, _Shift] = {}
        KEEPERS.add(self)

    def _shift(self) -> _Shift:
        # A forked child has neither the thread nor the leases of its parent.
        process = os.getpid()
        return self._shifts.get(process) or self._shifts.setdefault(process, _Shift(self))

    def watch(self, holding: Holding) -> None:
        """Sends the heartbeats of a lease, and what it owes when that is due."""
        self._shift().watch(holding)

    def forget(self, holding: Holding) -> None:
        """Sends nothing more for a lease."""
        self._shift().holdings.pop(holding, None)

    def owing(self) -> list[Holding]:
        """The leases whose last commands the keeper has to send."""
        return [one for one in self._shift().holdings.copy() if one.due < math.inf]

    def drain(self) -> Call[None]:
        """Sends all that is owed without delay, and waits for it. Without other leases, the thread
        then ends."""
        shift, pause = self._shift(), 0.0005
        while True:
            owing = self.owing()
            for holding in owing:
                holding.due = 0.0
            if not owing and (shift.holdings or not shift.runs):
                return
            shift.is_used = False
            shift.wake()
            yield Pause(pause)
            pause = min(2 * pause, 0.05)

    def give_up(self) -> None:
        """Forgets all leases, because their cluster is gone for good."""
        shift = self._shift()
        for holding in shift.holdings.copy():
            holding.owed = None
            holding.stop()
        shift.is_used = False
        shift.wake()


KEEPERS: weakref.WeakSet[Keeper] = weakref.WeakSet()


def _drain_all() -> None:
    """The end of the process waits for results, because their actions would run again."""
    for keeper in list(KEEPERS):
        for turn, pause in enumerate(keeper.drain()):
            assert isinstance(pause, Pause)
            if turn == 25:
                log.warning("the process ends when %d results are recorded", len(keeper.owing()))
            native.sleep(pause.seconds)


atexit.register(_drain_all)
# A child of multiprocessing runs no atexit handlers, but these.
with contextlib.suppress(AttributeError, RuntimeError):
    threading._register_atexit(_drain_all)  # type: ignore[attr-defined]


class _Shift:
    """The work of a keeper in one process."""

    def __init__(self, keeper: Keeper) -> None:
        self.holdings: dict[Holding, None] = {}
        self.runs = False
        self.is_used = False
        """Whether a lease has come since the thread last looked."""
        self._keeper = keeper
        self._lock = native.RLock()
        self._looks_at = math.inf
        """When the thread looks at the leases next. Only what is due earlier must wake it."""
        self._loop: _Loop | None = None
        self._woken: asyncio.Future[None] | None = None
        self._beating: dict[Holding, asyncio.Task[None]] = {}
        self._finishing: dict[Holding, asyncio.Task[None]] = {}

    def watch(self, holding: Holding) -> None:
        at = min(holding.time.next_beat, holding.due)
        with self._lock:
            self.holdings[holding] = None
            self.is_used = True
            if not self.runs:
                native.start_thread(self._run, ())
                self.runs = True
            is_early, self._looks_at = at < self._looks_at, min(at, self._looks_at)
        if is_early:
            self.wake()

    def wake(self) -> None:
        loop = self._loop
        if loop is not None:
            # A loop that has closed since had no lease to keep.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._wake, context=contextvars.Context())

    def _wake(self) -> None:
        if self._woken is not None:
            resolve_future(self._woken)

    def _run(self) -> None:
        while True:
            try:
                with contextlib.closing(_Loop()) as self._loop:
                    self._loop.run_until_complete(self._serve())
            except Exception:
                # Such as too many open files. Leases count as lost by their own clocks.
                log.exception("heartbeats broke off")
                native.sleep(0.1)
            with self._lock:
                self._loop, self._woken, self._looks_at = None, None, math.inf
                if not self.holdings:
                    self.runs = False
                    return

    async def _serve(self) -> None:
        loop, connections = asyncio.get_running_loop(), self._keeper.connect(self._keeper.cluster)
        try:
            while self.holdings or self.is_used:
                self._woken, self._looks_at, self.is_used = loop.create_future(), math.inf, False
                at = self._look(connections)
                self._looks_at = at = min(at, clock.now() + LINGER)
                timer = loop.call_later(max(0.001, at - clock.now()), self._wake)
                await self._woken
                timer.cancel()
        finally:
            while others := asyncio.all_tasks() - {asyncio.current_task()}:
                for task in others:
                    task.cancel()
                await asyncio.wait(others)
            connections.abort()
            await connections.close()

    def _look(self, connections: Connections) -> float:
        """Starts what is due. Returns when more will be."""
        now, soonest = clock.now(), math.inf
        for holding in self.holdings.copy():
            if holding.due <= now and holding not in self._finishing:
                self._finishing[holding] = asyncio.ensure_future(self._finish(holding, connections))
            elif holding.due > now:
                soonest = min(soonest, holding.due)
            if holding.due == math.inf and holding.is_deserted and holding.is_deserted():
                holding.stop()
            if not holding.beats or holding in self._beating:
                continue
            if holding.time.next_beat - now <= holding.time.early:
                self._beating[holding] = asyncio.ensure_future(self._beat(holding, connections))
            else:
                soonest = min(soonest, holding.time.next_beat)
        return soonest

    async def _beat(self, holding: Holding, connections: Connections) -> None:
        try:
            await connections.drive(holding.beat())
        except Exception:
            log.exception("heartbeats of %s broke off", holding.scope)
            holding.beats = False
            holding.time.give_up()
        finally:
            del self._beating[holding]
        due = math.inf if holding in self._finishing else holding.due
        if min(holding.time.next_beat if holding.beats else math.inf, due) < self._looks_at:
            self._wake()

    async def _finish(self, holding: Holding, connections: Connections) -> None:
        try:
            await connections.drive(holding.finish())
        except Exception:
            log.exception("a lease in %s was not ended", holding.scope)
        finally:
            del self._finishing[holding]
            holding.owed, holding.due = None, math.inf
            holding.stop()


class _Selector(selectors.SelectSelector):
    """Blocks the thread itself, with or without monkey-patching. Unlike epoll, it has no state in
    the kernel that a forked child would share."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if native.poll is None:
            return super().select(timeout)
        keys, poll = {key.fd: key for key in self.get_map().values()}, native.poll()
        for key in keys.values():
            reads = native.READABLE if key.events & selectors.EVENT_READ else 0
            writes = native.WRITABLE if key.events & selectors.EVENT_WRITE else 0
            poll.register(key.fd, reads | writes)
        ready = []
        for fd, happened in poll.poll(None if timeout is None else math.ceil(timeout * 1000)):
            reads = selectors.EVENT_READ if happened & ~native.WRITABLE else 0
            writes = selectors.EVENT_WRITE if happened & ~native.READABLE else 0
            ready.append((keys[fd], (reads | writes) & keys[fd].events))
        return ready


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        super().__init__(_Selector())

    async def getaddrinfo(self, host: Any, port: Any, **hints: Any) -> Any:
        """As asyncio's, whose executor may have greenlets for threads, and refuses work while the
        process ends."""
        found: asyncio.Future[Any] = self.create_future()

        def resolve() -> None:
            result: object
            try:
                order = ("family", "type", "proto", "flags")
                result = native.getaddrinfo(host, port, *(hints.get(name, 0) for name in order))
            except (OSError, UnicodeError) as error:
                result = error
            with contextlib.suppress(RuntimeError):
                self.call_soon_threadsafe(resolve_future, found, result)

        native.start_thread(resolve, ())
        result = await found
        if isinstance(result, Exception):
            raise result
        return result
