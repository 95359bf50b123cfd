"""The background thread of a client. It sends heartbeats, last commands, withdrawals and probes.

It is a thread of the operating system with its own event loop and connections. So an action that
blocks its thread, its event loop or all greenlets does not stop the heartbeats. A call costs it
nothing until a heartbeat is due.
"""

import asyncio
import atexit
import contextlib
import contextvars
import logging
import math
import os
import selectors
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, MutableMapping, Sized
from typing import Any

from tenure import clock
from tenure._internal.call import signal_mask, unpatched
from tenure._internal.call.dial import probe_leader
from tenure._internal.call.route import Address
from tenure._internal.call.steps import Call, Pause
from tenure._internal.call.task_connections import Connections, resolve_future
from tenure._internal.call.wait_log import WaitLog
from tenure._internal.lease import blocks, heartbeat
from tenure._internal.lease.hold import CLOSING, Holding
from tenure._internal.lease.pending import Pending
from tenure._internal.lease.withdrawal import Withdrawal
from tenure.cluster import Cluster
from tenure.commands import Complete
from tenure.errors import Unavailable

log = logging.getLogger("tenure")

LINGER = 10.0
"""Most seconds between two looks at the leases. The thread ends if none has come meanwhile."""


class LeaseManager:
    """Keeps the leases of one client. Its thread starts with the first one."""

    exiting_process = 0
    """The ID of this process, once it has begun its last wait for results."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.connect: Callable[[Cluster], Connections] = Connections
        self.deferred: MutableMapping[tuple[str, str], Holding] = weakref.WeakValueDictionary()
        """The leases that end with a transaction of their callers, by scope and key."""
        self._by_process: dict[int, _ProcessWork] = {}
        self.is_shut_down = False
        self.wait_log = WaitLog()
        MANAGERS.add(self)

    def _process_work(self, process: int | None = None) -> _ProcessWork:
        # A forked child has neither the thread nor the leases of its parent.
        process = process or os.getpid()
        return self._by_process.get(process) or self._by_process.setdefault(
            process, _ProcessWork(self)
        )

    def watch(self, holding: Holding) -> None:
        """Sends the heartbeats of a lease, and its last command when that is due."""
        self._process_work(holding.time.process).watch(holding)

    def finish_now(self, holding: Holding) -> None:
        """As :meth:`watch`, for a command that is due. The thread need not look at other leases."""
        self._process_work(holding.time.process).finish_now(holding)

    def probe(self, leader: Address) -> None:
        """Finds out in the background whether calls can go straight to the leader."""
        self.run(probe_leader(leader, self.cluster))

    def run(self, probe: Call[None]) -> None:
        """Runs a probe in the background. Closing the client does not wait for it."""
        # A process that is ending can start no thread, and can do without the probe.
        with contextlib.suppress(RuntimeError):
            self._process_work().probe(probe)

    def withdraw(self, withdrawal: Withdrawal) -> None:
        """Runs a withdrawal in the background."""
        with contextlib.suppress(RuntimeError):
            self._process_work().withdraw(withdrawal)

    def waiters(self) -> dict[object, Callable[[], None]]:
        """The calls of ``lock`` and ``consume`` that wait, each with a function to cancel it."""
        return self._process_work().waiters

    def endings(self) -> set[Holding]:
        """The leases whose callers are sending a release or an abandon."""
        return self._process_work().endings

    def locks(self) -> dict[object, Holding]:
        """The calls whose lock blocks are running."""
        return self._process_work().locks

    def pending(self) -> Pending:
        """The results whose calls have returned early."""
        return self._process_work().pending

    def is_closing(self) -> bool:
        """Whether it may be too late for anything to wait for another pending result."""
        is_exiting = self.exiting_process == os.getpid()
        return is_exiting or self.is_shut_down or bool(self._process_work().closers)

    def takes_locks(self) -> bool:
        """A block that ``close`` waits for may need further locks to get to its end."""
        return not self._process_work().closers or bool(blocks.running())

    def check_takes_locks(self) -> None:
        """Raises :class:`Unavailable` unless :meth:`takes_locks`."""
        if not self.takes_locks():
            raise Unavailable("the client is being closed, and takes no new lock")

    @contextlib.contextmanager
    def closing(self) -> Iterator[float]:
        """Refuses new locks during its block. Yields the time until which cleanups may take."""
        closers, this = self._process_work().closers, object()
        try:
            closers.add(this)
            self.cancel_waiters()
            yield clock.monotonic() + self.cluster.close_timeout
        finally:
            closers.discard(this)

    def wait_for_locks(self, until: float) -> Call[None]:
        """Waits for the running lock blocks, except those that the caller is in."""
        own = blocks.around.get()
        while others := [it for it in self.locks().copy().values() if it not in own]:
            if clock.monotonic() >= until:
                log.warning("closing the client while %d locks are still held", len(others))
                return
            yield Pause(0.005)

    def cancel_waiters(self) -> None:
        """Cancels the calls of ``lock`` and ``consume`` that wait."""
        waiters = self.waiters()
        for waiter in waiters.copy():
            if (cancel := waiters.pop(waiter, None)) is not None:
                cancel()

    def forget(self, holding: Holding) -> None:
        """Sends nothing more for a lease."""
        self._process_work(holding.time.process).holdings.pop(holding, None)

    def outstanding(self) -> list[Holding]:
        """The leases whose last commands the manager has to send."""
        return [one for one in self._process_work().holdings.copy() if one.due < math.inf]

    def drain(self, until: float | None = None) -> Call[None]:
        """Sends all that is outstanding without delay. Waits for the results, and up to the time
        ``until`` for the cleanups. Without other leases, the thread then ends."""
        until = clock.monotonic() + self.cluster.close_timeout if until is None else until
        work, pause = self._process_work(), 0.0005
        for holding in work.holdings.copy():
            # Its caller has begun to complete it, and may not get to the end.
            if holding.time.completes or (holding.has_inner() and holding.outstanding):
                holding.hand_over()
            _remind(holding, math.inf, "is still open as the client closes: commit it")
        for holding in work.endings.copy():
            holding.hand_over()
        while True:
            outstanding = self.outstanding()
            for holding in outstanding:
                holding.hurry(CLOSING)
            results = {
                it
                for it in outstanding
                if isinstance(it.outstanding, Complete) and not it.is_backed
            }
            results.update(it for it in outstanding if it.state.is_pending)
            jobs = [it for it in work.withdrawals.copy() if it.is_awaited]
            awaited = (it for it in (*outstanding, *jobs) if it not in work.left_behind)
            cleanups = [it for it in awaited if it not in results]
            if not results and clock.monotonic() >= until:
                work.left_behind.update(cleanups)
                _warn_of(cleanups)
                break
            if not (results or cleanups) and (work.holdings or work.withdrawals or not work.runs):
                break
            work.is_used = False
            work.wake()
            yield Pause(pause)
            pause = min(2 * pause, 0.05)
        work.close_connections()

    def give_up(self) -> None:
        """Forgets all leases, because their cluster is gone for good."""
        work = self._process_work()
        for holding in work.holdings.copy():
            if holding.state.is_pending:
                work.pending.settle(holding)
            holding.give_up()
        work.withdrawals.clear()
        work.is_used = False
        work.wake()


def _warn_of(cleanups: Sized) -> None:
    """Warns of unfinished cleanups. They continue in the background, but the end of the process
    does not wait for them again."""
    if cleanups:
        what = (
            "%d withdrawals or lease endings remain after close_timeout: their leases will expire"
        )
        log.warning(what, len(cleanups))


def _remind(holding: Holding, now: float, state: str) -> None:
    """Warns once if the commit that a lease waits for was due before ``now``."""
    if (ledger := holding.ledger) is not None and holding.is_deferred and ledger.commit_due < now:
        ledger.warn_uncommitted(holding, state)
    elif holding.commit_due < now:
        holding.expect_commit(False)
        what = "a lock in %s is held after its block, because the block's transaction %s"
        log.warning(what, holding.scope, state)


MANAGERS: weakref.WeakSet[LeaseManager] = weakref.WeakSet()


def _drain_all() -> None:
    """The end of the process waits for results, because their actions would run again."""
    if (module := sys.modules.get("multiprocessing")) and module.parent_process():
        LeaseManager.exiting_process = os.getpid()
    for manager in list(MANAGERS):
        for turn, pause in enumerate(manager.drain()):
            assert isinstance(pause, Pause)
            if turn == 25 and manager.outstanding():
                log.warning(
                    "waiting for %d results to be recorded before exit", len(manager.outstanding())
                )
            unpatched.sleep(pause.seconds)


def _close_all() -> None:
    """Only daemon threads can still wait for a lock now."""
    LeaseManager.exiting_process = os.getpid()
    for manager in list(MANAGERS):
        manager.cancel_waiters()
    _drain_all()


atexit.register(_close_all)
# A child of multiprocessing runs no atexit handlers, but these.
with contextlib.suppress(AttributeError, RuntimeError):
    threading._register_atexit(_drain_all)  # type: ignore[attr-defined]


class _ProcessWork:
    """The work of a manager in one process."""

    def __init__(self, manager: LeaseManager) -> None:
        self.holdings: dict[Holding, None] = {}
        self.withdrawals: dict[Withdrawal, None] = {}
        self.waiters: dict[object, Callable[[], None]] = {}
        self.endings: set[Holding] = set()
        self.locks: dict[object, Holding] = {}
        self.closers: set[object] = set()
        self.left_behind: weakref.WeakSet[object] = weakref.WeakSet()
        """The cleanups for which closing the client does not wait again."""
        self.pending = Pending()
        self.runs = False
        self.is_used = False
        """Whether a lease has come since the thread last looked."""
        self._manager = manager
        self._lock = unpatched.RLock()
        self._looks_at = math.inf
        """When the thread looks at the leases next. Only what is due earlier must wake it."""
        self._loop: _Loop | None = None
        self._woken: asyncio.Future[None] | None = None
        self._connections: Connections | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._beating: set[Holding] = set()
        self._probes: deque[Call[None]] = deque()
        self._unstarted: deque[Withdrawal] = deque()
        self._ready: deque[Holding] = deque()
        """Leases whose last commands have become due since the thread last looked."""
        self._is_notified = False

    def watch(self, holding: Holding) -> None:
        at = min(holding.time.next_beat, holding.due)
        with self._lock:
            self.holdings[holding] = None
            self._use()
            is_early = at < self._looks_at
            if is_early:
                self._looks_at = at
        if is_early:
            self.wake()

    def finish_now(self, holding: Holding) -> None:
        if holding not in self.holdings or self._connections is None:
            self.watch(holding)
            return
        self._ready.append(holding)
        if not self._is_notified:
            self._is_notified = True
            self._call(self._finish_ready)

    def probe(self, call: Call[None]) -> None:
        with self._lock:
            self._probes.append(call)
            self._use()
        self._call(self._start_jobs)

    def withdraw(self, withdrawal: Withdrawal) -> None:
        with self._lock:
            self._use()
            self.withdrawals[withdrawal] = None
            self._unstarted.append(withdrawal)
        self._call(self._start_jobs)

    def _use(self) -> None:
        self.is_used = True
        if not self.runs:
            with signal_mask.for_new_thread():
                unpatched.start_thread(self._run, ())
                self.runs = True

    def wake(self) -> None:
        self._call(self._wake)

    def close_connections(self) -> None:
        """A thread that only waits to repeat a withdrawal needs no connection until then."""
        if (connections := self._connections) is not None and not self.holdings:
            self._call(connections.close_idle)

    def _call(self, callback: Callable[[], None]) -> None:
        loop = self._loop
        if loop is not None:
            # A loop that has closed since had no lease to keep.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(callback, context=contextvars.Context())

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
                unpatched.sleep(0.1)
            with self._lock:
                self._loop, self._woken, self._looks_at = None, None, math.inf
                if not (self.holdings or self.withdrawals):
                    self.runs = False
                    return

    async def _serve(self) -> None:
        loop, connections = asyncio.get_running_loop(), self._manager.connect(self._manager.cluster)
        self._connections = connections
        try:
            while self.holdings or self.withdrawals or self.is_used:
                self._woken, self._looks_at, self.is_used = loop.create_future(), math.inf, False
                at = self._look(connections)
                self._looks_at = at = min(at, clock.now() + LINGER)
                timer = loop.call_later(max(0.001, at - clock.now()), self._wake)
                await self._woken
                timer.cancel()
        finally:
            self._connections = None
            while others := asyncio.all_tasks() - {asyncio.current_task()}:
                for task in others:
                    task.cancel()
                await asyncio.wait(others)
            connections.abort()
            await connections.close()

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        # An event loop has only weak references to its tasks.
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _look(self, connections: Connections) -> float:
        """Starts what is due. Returns when more will be."""
        self._start_jobs()
        now, soonest, due = clock.now(), math.inf, []
        for holding in self.holdings.copy():
            if holding.due <= now:
                self._ready.append(holding)
            elif holding.due < soonest:
                soonest = holding.due
            if not holding.beats or holding in self._beating:
                continue
            at = holding.time.next_beat
            if at - now > holding.time.early:
                soonest = at if at < soonest else soonest
            elif holding.due == math.inf and (
                holding.time.hold_until <= now or holding.is_deserted()
            ):
                holding.stop()
            else:
                due.append(holding)
                _remind(holding, now, "is still open after a whole lease: commit it")
        self._beating.update(due)
        for batch in heartbeat.batches(due):
            self._start(self._beat(batch, connections))
        self._finish_ready()
        return soonest

    async def _beat(self, batch: list[Holding], connections: Connections) -> None:
        unsettled = []
        try:
            unsettled = await connections.drive(heartbeat.send(batch))
        except Exception:
            log.exception("heartbeats in %s failed", batch[0].scope)
            for holding in batch:
                holding.fail_heartbeats()
        finally:
            self._beating.difference_update(batch)
        self._beating.update(unsettled)
        for holding in unsettled:
            self._start(self._beat([holding], connections))
        at = self._looks_at
        if any(
            (one.beats and one.time.next_beat < at) or (one.due < at and not one.is_finishing)
            for one in batch
        ):
            self._wake()

    def _start_jobs(self) -> None:
        while self._probes and self._connections is not None:
            self._start(self._connections.drive(self._probes.popleft()))
        while self._unstarted and self._connections is not None:
            self._start(self._withdraw(self._unstarted.popleft(), self._connections))

    async def _withdraw(self, withdrawal: Withdrawal, connections: Connections) -> None:
        try:
            await connections.drive(withdrawal.run())
        except Exception:
            log.exception("an attempt was not withdrawn")
        finally:
            self.withdrawals.pop(withdrawal, None)
            self._wake()

    def _finish_ready(self) -> None:
        self._is_notified = False
        while self._ready and self._connections is not None:
            holding = self._ready.popleft()
            if holding.begin_finishing():
                self._start(self._finish(holding, self._connections))

    async def _finish(self, holding: Holding, connections: Connections) -> None:
        try:
            await connections.drive(holding.finish())
        except Exception:
            log.exception("a lease in %s was not ended", holding.scope)
        finally:
            if holding.state.is_pending:
                self.pending.settle(holding)
            holding.end_finishing()


class _Selector(selectors.SelectSelector):
    """Blocks the thread itself, with or without monkey-patching. Unlike epoll, it has no state in
    the kernel that a forked child would share."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if unpatched.poll is None:
            return super().select(timeout)
        keys, poll = {key.fd: key for key in self.get_map().values()}, unpatched.poll()
        for key in keys.values():
            reads = unpatched.READABLE if key.events & selectors.EVENT_READ else 0
            writes = unpatched.WRITABLE if key.events & selectors.EVENT_WRITE else 0
            poll.register(key.fd, reads | writes)
        ready = []
        for fd, happened in poll.poll(None if timeout is None else math.ceil(timeout * 1000)):
            reads = selectors.EVENT_READ if happened & ~unpatched.WRITABLE else 0
            writes = selectors.EVENT_WRITE if happened & ~unpatched.READABLE else 0
            ready.append((keys[fd], (reads | writes) & keys[fd].events))
        return ready


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        super().__init__(_Selector())

    def time(self) -> float:
        return clock.monotonic()
