"""A lease that is held while a block runs. A task sends its heartbeats."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Coroutine, Generator
from typing import Any, Literal

from tenure import operations
from tenure.answers import Acquired, Completed, Payload, Released
from tenure.call import Call
from tenure.cluster import Cluster
from tenure.commands import Acquire, Complete, Duration, Extend, Release
from tenure.errors import LeaseLost, TenureError
from tenure.held import Held
from tenure.tasks.connections import Connections, attend
from tenure.term import Term, definite_loss


class AsyncLost(asyncio.Event):
    """As ``lost`` of :class:`tenure.Lease`, for tasks."""

    def __init__(self, term: Term) -> None:
        super().__init__()
        self._term = term

    def is_set(self) -> bool:
        """Whether the lease counts as lost."""
        return super().is_set() or self._term.over() is not None

    async def wait(self) -> Literal[True]:
        """Waits until the lease counts as lost."""
        while not self.is_set():
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(super().wait(), max(0.001, self._term.left()))
        return True


class AsyncLease(Held):
    """As :class:`tenure.Lease`, for ``async with``. A task sends the heartbeats."""

    lost: AsyncLost

    def __init__(
        self,
        cluster: Cluster,
        connections: Connections,
        command: Acquire,
        acquired: Acquired,
        lease: float,
    ) -> None:
        super().__init__(cluster, command, acquired, lease)
        self._connections = connections
        self._beats: asyncio.Task[None] | None = None
        self._completing: asyncio.Task[Completed] | None = None
        self.lost = AsyncLost(self._term)

    def complete(
        self,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Coroutine[Any, Any, Completed]:
        """As :meth:`tenure.Lease.complete`. If the caller is cancelled, the complete goes on, with
        heartbeats, because the action ran."""
        self.keep()
        command = Complete(self.scope, self.key, self.token, payload, ttl)
        call = operations.complete(self._cluster, command, self._cluster.limits(timeout))
        # The task must start now. If the caller is cancelled before its first step, a coroutine
        # never runs.
        self._completing = self._connections.background.start(self._complete(call))
        return attend(self._completing)

    async def _complete(self, call: Call[Completed]) -> Completed:
        with self._term.completing(self.lost):
            try:
                completed = await self._connections.drive(call)
            except LeaseLost as lost:
                self._lose(lost)
                raise
        self._conclude()
        self.close()
        return completed

    def release(self, *, timeout: Duration | None = None) -> Awaitable[Released]:
        """As :meth:`tenure.Lease.release`. If the caller is cancelled, the release goes on."""
        self._lose(LeaseLost("released"))
        command = Release(self.scope, self.key, self.token)
        call = operations.release(self._cluster, command, self._cluster.limits(timeout))
        return asyncio.shield(self._connections.background.start(self._connections.drive(call)))

    def close(self) -> None:
        """Stops the heartbeats, so that the lease runs out. None is sent after this returns."""
        if self._beats is not None and self._beats is not asyncio.current_task():
            self._beats.cancel()

    async def __aenter__(self) -> AsyncLease:
        self._term.process = os.getpid()
        self._beats = asyncio.ensure_future(self._beat())
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._term.is_inherited():
            return
        try:
            within = self._end(error)
            if within > 0:
                await self.release(timeout=within)
        except TenureError as failure:
            self._warn("released", failure)
        finally:
            if self._completing is None or self._completing.done():
                self.close()
            else:
                self._completing.add_done_callback(self._completed_alone)

    def _completed_alone(self, completing: asyncio.Task[Completed]) -> None:
        self.close()
        failure = None if completing.cancelled() else completing.exception()
        if failure is not None:
            self._warn("completed", failure)

    async def _beat(self) -> None:
        try:
            while not self._term.concluded:
                await self._beat_once()
        except Exception:  # noqa: BLE001 - it is logged
            self._break_off()

    async def _beat_once(self) -> None:
        limits = self._term.beat_limits(self._cluster.send_timeout)
        if limits is None:
            await asyncio.sleep(self._term.next_look())
            return
        command = Extend(self.scope, self.key, self.token, self._term.lease)
        call = operations.extend(self._cluster, command, limits)
        try:
            self._term.renew((await self._connections.drive(call)).sent_at)
        except TenureError as error:
            lost = definite_loss(error)
            if lost is not None:
                self._lose(lost)
            else:
                await asyncio.sleep(self._missed(error))

    def _lose(self, lost: LeaseLost) -> None:
        self._term.lose(lost)
        self.lost.set()
        self.close()


class Entering:
    """A lease that is being acquired: ``async with`` enters its block, ``await`` returns it."""

    def __init__(self, acquiring: Coroutine[Any, Any, AsyncLease]) -> None:
        self._acquiring = acquiring
        self._stack = contextlib.AsyncExitStack()

    def __await__(self) -> Generator[Any, None, AsyncLease]:
        return self._acquiring.__await__()

    async def __aenter__(self) -> AsyncLease:
        return await self._stack.enter_async_context(await self._acquiring)

    async def __aexit__(self, *raised: Any) -> None:
        await self._stack.__aexit__(*raised)
