"""A lease that is held while an ``async with`` block runs."""

import asyncio
import contextlib
import inspect
import math
from collections.abc import Awaitable, Callable, Coroutine, Generator
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Literal, cast

from tenure._internal.call.steps import Call
from tenure._internal.call.task_connections import Connections
from tenure._internal.lease import blocks
from tenure._internal.lease.action import Action
from tenure._internal.lease.deadline import LeaseDeadline
from tenure._internal.lease.ending import Ending, cause_of
from tenure._internal.lease.hold import Holding
from tenure.answers import Abandoned, Completed, Payload, Released
from tenure.commands import Duration
from tenure.errors import LeaseLost
from tenure.held import Held, current, keeping_while_pending


class AsyncLost(asyncio.Event):
    """The ``asyncio.Event`` behind ``AsyncLease.lost`` and ``AsyncLock.lost``, which tells an
    action to stop. It is set when the lease is lost or may have expired, and when the holder begins
    to complete, release or abandon the record."""

    def __init__(self, lease: LeaseDeadline) -> None:
        # The base class's waiters belong to one loop, and ``set`` is called from any thread.
        self._value, self._lease = False, lease
        self._waiting: set[asyncio.Future[None]] = set()

    def __repr__(self) -> str:
        return f"<AsyncLost {'set' if self.is_set() else 'unset'}>"

    def is_set(self) -> bool:
        """Returns whether the lease is lost, may have expired, or was ended by its holder."""
        return self._value or self._lease.over() is not None

    def set(self) -> None:
        """Internal: sets the event, and wakes the tasks that wait for it. The client calls this
        method, from any thread. It does not end the lease."""
        self._value = True
        for waiting in list(self._waiting):
            with contextlib.suppress(RuntimeError):
                waiting.get_loop().call_soon_threadsafe(waiting.cancel)

    async def wait(self) -> Literal[True]:
        """Waits until the lease is lost, may have expired, or was ended by its holder. Always
        returns True."""
        while not self.is_set():
            waiting = asyncio.get_running_loop().create_future()
            self._waiting.add(waiting)
            try:
                await asyncio.wait([waiting], timeout=self._lease.next_news())
            finally:
                self._waiting.discard(waiting)
        return True


class CancelOnLoss:
    """Cancels its block when a lease is lost, and turns that into :class:`LeaseLost`."""

    def __init__(self, lease: LeaseDeadline) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task = task
        self._lease = lease
        self._lost: LeaseLost | None = None

    def __enter__(self) -> None:
        self._earlier = self._task.cancelling()
        self._watch()

    def _watch(self) -> None:
        self._timer = self._task.get_loop().call_later(self._lease.next_news(), self._check)

    def _check(self) -> None:
        self._lost = self._lease.look()
        if self._lost is None:
            self._watch()
        else:
            self._task.cancel()

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._timer.cancel()
        if self._lost is not None:
            is_only_ours = self._task.uncancel() <= self._earlier
            if is_only_ours and isinstance(error, asyncio.CancelledError):
                raise self._lost from error


class AsyncLease(Held):
    """The lease on a record, from :meth:`AsyncClient.lease`. Use it in an ``async with`` statement:
    heartbeats extend the lease only inside the block, and continue even if the event loop is
    blocked.

    Call :meth:`complete` to store a result. Otherwise, a normal exit deletes the record, unless you
    called :meth:`keep` or committed a receipt with this lease. If the lease was lost, such an exit
    raises :class:`LeaseLost`. After an exception, the ``on_error`` option of
    :meth:`AsyncClient.lease` applies.
    """

    if TYPE_CHECKING:

        @property
        def lost(self) -> AsyncLost: ...

    def __init__(self, holding: Holding, connections: Callable[[], Connections]) -> None:
        """Do not call this constructor. Get a lease from the client's ``lease`` method."""
        super().__init__(holding)
        self._connections = connections
        loop = asyncio.get_running_loop()
        holding.run_on(loop)
        blocks.watch_thread_jobs(loop)

    def _new_flag(self, time: LeaseDeadline) -> AsyncLost:
        return AsyncLost(time)

    def complete(
        self,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Coroutine[Any, Any, Completed]:
        """Stores ``payload`` as the action's result, and ends the lease. Duplicates get the result
        for ``ttl`` seconds (by default, the TTL of the acquire). A ``payload`` of None completes
        the record without a result. If the caller is cancelled, or the call raises in an outage,
        the client still tries to store the result in the background.

        A payload over the scope's ``--max-result-size`` completes the record, but is not kept.
        Raises :class:`LeaseLost` if the record was taken over or deleted. After
        :class:`PayloadTooLarge`, call again with a smaller payload, or the record is completed
        without its result. An invalid ``ttl`` raises :class:`InvalidArgument`. Unless you call
        again, the result is then stored with the TTL of the acquire.
        """
        return _result(self._start(self._complete(payload, ttl, timeout)))

    def release(self, *, timeout: Duration | None = None) -> Awaitable[Released]:
        """Ends the lease by deleting the record, so that the next caller runs the action as if it
        were the first. If no node responds in time, the call raises. The request is sent even if
        the caller is cancelled."""
        return cast("Awaitable[Released]", self._give_back("release", timeout))

    def abandon(self, *, timeout: Duration | None = None) -> Awaitable[Abandoned]:
        """Ends the lease at once without a result, but leaves the record, so that the next holder
        sees ``may_have_run``. In a manual scope, an operator must resolve the record first. If no
        node responds in time, the call raises. The request is sent even if the caller is
        cancelled."""
        return cast("Awaitable[Abandoned]", self._give_back("abandon", timeout))

    def _give_back(self, ending: Ending, timeout: Duration | None) -> Awaitable[object]:
        call = self._holding.give_back(ending, self._holding.cluster.limits(timeout))
        return self._start(call)

    def _start[T](self, call: Call[T]) -> asyncio.Task[T]:
        def ended(task: asyncio.Task[T]) -> None:
            # A task that is cancelled before its first step runs no code at all.
            if task.cancelled():
                self._holding.hand_over()

        task = self._connections().start(call)
        task.add_done_callback(ended)
        return task

    async def __aenter__(self) -> AsyncLease:
        self._enter()
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._is_entered = False
        # Another task may have entered the block.
        cause = cause_of(error, self._holding if self._holding in blocks.around.get() else None)
        if isinstance(error, GeneratorExit):
            # The coroutine is being destroyed, and must not wait.
            self._holding.leave(cause)
        else:
            await self._connections().drive(self._holding.end(cause))
        if error is None:
            self._holding.raise_if_lost()


async def _result[T](task: asyncio.Task[T]) -> T:
    return await task


class Entering:
    """A lease that is being acquired: ``async with`` enters its block, ``await`` returns it."""

    def __init__(self, acquiring: Coroutine[Any, Any, AsyncLease]) -> None:
        self._acquiring = acquiring

    def __await__(self) -> Generator[Any, None, AsyncLease]:
        return self._acquiring.__await__()

    async def __aenter__(self) -> AsyncLease:
        self._lease = await self._acquiring
        return await self._lease.__aenter__()

    async def __aexit__(self, *raised: Any) -> None:
        await self._lease.__aexit__(*raised)


async def act(leases: tuple[Held, ...], action: Callable[[], Any], writes: Action) -> Any:
    """Runs an action under its leases. A plain function has run when it returns."""
    outer = current.set(leases)
    enclosing = blocks.enter(leases[0]._holding)
    try:
        with writes:
            value, lease = action(), leases[0]._holding.time
            if inspect.isawaitable(value) or isinstance(value, Future):
                is_limited = lease.hold_until < math.inf
                with CancelOnLoss(lease) if is_limited else contextlib.nullcontext():
                    value = await value if inspect.isawaitable(value) else value
                    if isinstance(value, (Future, asyncio.Future)):
                        with keeping_while_pending(value, leases):
                            value = await asyncio.wrap_future(value)
            await writes.aflush()
        return value
    finally:
        # A coroutine that is being destroyed runs in another context.
        try:
            current.reset(outer)
            blocks.around.reset(enclosing)
        except ValueError:
            pass
