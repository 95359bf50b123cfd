"""The client for asyncio.

The client for threads is made from this file: see ``tests/test_twin.py``.
"""

from __future__ import annotations

import builtins
import functools
import time
from collections.abc import AsyncIterator, Awaitable, Coroutine, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Callable, Literal, TypeVar, overload

from tenure import operations
from tenure.answers import (
    Acquired,
    AcquireOutcome,
    Answer,
    ClusterStatus,
    Completed,
    Erased,
    Extended,
    Listed,
    Payload,
    Purged,
    Record,
    Released,
    Replay,
    Waited,
)
from tenure.codec import Codec, decode
from tenure.commands import (
    Acquire,
    Command,
    Complete,
    Duration,
    Extend,
    Release,
    milliseconds,
    new_attempt,
)
from tenure.defaults import LEASE, WAIT
from tenure.errors import (
    AlreadyComplete,
    PayloadTooLarge,
    ResultNotSerializable,
    TenureError,
)
from tenure.held import current
from tenure.once import (
    Options,
    Outcome,
    Queue,
    Ran,
    Replayed,
    encode,
    not_recorded,
    queue_name,
    shrink,
)
from tenure.settings import Settings, Text, fixed, of_call
from tenure.tasks.connections import Connections
from tenure.tasks.lease import AsyncLease, Entering
from tenure.tasks.queues import Queues, act

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")

T = TypeVar("T")


class AsyncClient(Settings):
    """A client of one cluster, for asyncio. Make one and share it in the process.

    ``endpoints`` are addresses (``host:port``) of some nodes, either their HTTP or their RPC ports,
    or of a gateway (``https://…``). The default is the environment variable TENURE_ENDPOINTS.
    ``timeout`` limits a call with all its retries, not counting a ``wait``. ``holder`` is the name
    of the holder, for people. ``send_timeout`` limits the wait for the answer to one send, and
    ``dial_timeout`` the time to open a connection. ``cluster_id`` is the id of the cluster. The
    default is the cluster of the first node that is reached. The client sends its requests directly
    to the leader when it knows the leader's address, unless ``follow_leader`` is false. ``codec``
    turns the results of :meth:`once` into payloads. The default is JSON.

    With ``region`` (or TENURE_REGION), acquires, gets and waits go to the nearest endpoint of this
    region, which answers duplicates by itself.

    ``observer`` is called with each :class:`Event` of :meth:`once` and :meth:`lease`, for the
    metrics of a service. It is called where they happen, in any thread, and must not block.

    ``ca`` is the path of a PEM file with the certificates to trust. ``credential`` is a text of the
    form ``tnr_ID_SECRET``, or ``credential_file`` is a file with it. The defaults are TENURE_CA,
    TENURE_CREDENTIAL and TENURE_CREDENTIAL_FILE. With any of them, the client speaks TLS. ``tls``
    is for all that these cannot express.
    """

    def _open(self) -> None:
        self._connections = Connections(self._cluster)
        self._queues = Queues()

    async def aclose(self) -> None:
        """Closes idle connections. With asyncio, it first waits for completes and releases that go
        on after their callers were cancelled. The client can still be used."""
        await self._connections.close()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def acquire(
        self,
        scope: str,
        key: str,
        *,
        lease: Duration | None = None,
        ttl: Duration | None = None,
        wait: Duration = WAIT,
        fingerprint: str | None = None,
        attempt: str | None = None,
        timeout: Duration | None = None,
    ) -> AcquireOutcome:
        """Acquires a record. Waits up to ``wait`` seconds, at most 24 hours, if another attempt
        holds it.

        All sends of the call carry the same attempt. It is a new one unless ``attempt`` is given:
        the attempt of an :class:`OutcomeUnknown`, or one that was stored before.
        """
        command = Acquire(
            scope, key, lease, ttl, fingerprint=fingerprint, attempt=attempt or new_attempt()
        )
        limits = self._cluster.limits(timeout, wait)
        return await self._connections.drive(operations.acquire(self._cluster, command, limits))

    async def complete(
        self,
        scope: str,
        key: str,
        token: int,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Completed:
        """Completes a record with the result of its action. When this returns, a majority has it on
        disk."""
        command = Complete(scope, key, token, payload, ttl)
        call = operations.complete(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def release(
        self, scope: str, key: str, token: int, *, timeout: Duration | None = None
    ) -> Released:
        """Releases a record without a result. The next caller can acquire it."""
        command = Release(scope, key, token)
        call = operations.release(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def extend(
        self,
        scope: str,
        key: str,
        token: int,
        lease: Duration,
        *,
        timeout: Duration | None = None,
    ) -> Extended:
        """Extends the lease to at least ``lease`` seconds from now. This is the holder's
        heartbeat."""
        command = Extend(scope, key, token, lease)
        call = operations.extend(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def get(
        self, scope: str, key: str, *, stale: bool = False, timeout: Duration | None = None
    ) -> Record:
        """Reads a record. With ``stale``, any node may answer, and the answer may be out of
        date."""
        call = operations.get(self._cluster, scope, key, stale, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def wait(
        self, scope: str, key: str, wait: Duration, *, timeout: Duration | None = None
    ) -> Waited:
        """Waits up to ``wait`` seconds until a record is COMPLETE, absent, or its lease expired."""
        call = operations.wait(self._cluster, scope, key, self._cluster.limits(timeout, wait))
        return await self._connections.drive(call)

    async def purge(self, limit: int | None = None, *, timeout: Duration | None = None) -> Purged:
        """Deletes purgeable records. The nodes also do this by themselves."""
        return await self._connections.drive(
            operations.purge(self._cluster, limit, self._cluster.limits(timeout))
        )

    async def list(
        self,
        scope: str | None = None,
        *,
        prefix: str | None = None,
        state: Literal["in_progress", "complete"] | None = None,
        older_than: Duration | None = None,
        page_size: int = 100,
        timeout: Duration | None = None,
    ) -> AsyncIterator[Listed]:
        """Yields the records of a scope in the order of their keys, or those of all scopes. They
        may be out of date. Pages are read as they are needed, each within ``timeout``.

        ``prefix`` is for one scope. ``older_than`` is for all scopes, and counts from the acquire.
        """
        query: dict[str, str | int | None] = {
            "prefix": prefix,
            "state": state,
            "older_than_ms": None if older_than is None else milliseconds(older_than, "older_than"),
            "page_size": page_size,
        }
        while True:
            call = operations.page(self._cluster, scope, query, self._cluster.limits(timeout))
            page, query["page_token"] = await self._connections.drive(call)
            for listed in page:
                yield listed
            if query["page_token"] is None:
                return

    async def cluster(self, *, timeout: Duration | None = None) -> ClusterStatus:
        """The members and the leader, as the answering node sees them. It needs no quorum."""
        call = operations.status(self._cluster, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def erase(
        self,
        scope: str,
        key: str | None = None,
        *,
        prefix: str | None = None,
        all_keys: bool = False,
        in_progress: Literal["keep", "delete"] = "keep",
        timeout: Duration | None = None,
    ) -> Erased:
        """Deletes records before their time, so that their actions may run again. Give exactly one
        of ``key``, ``prefix`` and ``all_keys``. A large erase takes several requests, each within
        ``timeout``. What is acquired meanwhile stays.

        After :class:`OutcomeUnknown`, any part may be erased. Another call also erases the results
        of actions that have run again since.
        """
        which = {"key": key, "prefix": prefix, "all": all_keys or None}
        what = {"scope": scope, **which, "in_progress": in_progress}
        call = operations.erase(self._cluster, what, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    async def batch(
        self, commands: Sequence[Command], *, timeout: Duration | None = None
    ) -> builtins.list[Answer | TenureError]:
        """Runs independent commands in one log entry. Returns an answer or an error for each, in
        order."""
        call = operations.batch(self._cluster, commands, self._cluster.limits(timeout))
        return await self._connections.drive(call)

    def lease(
        self,
        scope: str,
        key: str,
        *,
        lease: Duration = LEASE,
        ttl: Duration | None = None,
        wait: Duration = WAIT,
        fingerprint: str | None = None,
        attempt: str | None = None,
        timeout: Duration | None = None,
    ) -> Entering:
        """Acquires a record for a ``with`` block, which sends heartbeats and releases the record at
        its end.

        No heartbeat is sent outside of the block: a lease without one runs out after ``lease``
        seconds. ``attempt`` is the caller's id for this try. A caller that has stored it, and comes
        back with it after a crash, gets its own lease again. ``ttl`` is as for :meth:`once`.

        Raises :class:`AlreadyComplete` or :class:`AlreadyInProgress` if the record cannot be
        acquired, and :class:`LeaseLost` if it was acquired but lost again at once.
        """
        options = self._options(lease, ttl, wait, timeout)(fingerprint, attempt)
        return Entering(self._lease(options.acquire(scope, key), options))

    async def _lease(self, command: Acquire, options: Options) -> AsyncLease:
        acquired = await self._acquired(command, options)
        if isinstance(acquired, Replay):
            raise AlreadyComplete(acquired)
        return AsyncLease(self._cluster, self._connections, command, acquired, options.lease)

    @overload
    def once(
        self,
        scope: str,
        key: str,
        fn: Callable[[], Awaitable[T]],
        *,
        lease: Duration = ...,
        ttl: Duration | None = ...,
        wait: Duration = ...,
        fingerprint: str | None = ...,
        attempt: str | None = ...,
        codec: Codec | None = ...,
        shrink: Callable[[T], Any] | None = ...,
        timeout: Duration | None = ...,
    ) -> Awaitable[Outcome[T]]: ...

    @overload
    def once(
        self,
        scope: str,
        key: Text,
        fn: None = ...,
        *,
        lease: Duration = ...,
        ttl: Duration | None = ...,
        wait: Duration = ...,
        fingerprint: Text | None = ...,
        attempt: Text | None = ...,
        codec: Codec | None = ...,
        shrink: Callable[[Any], Any] | None = ...,
        timeout: Duration | None = ...,
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T]]]: ...

    def once(
        self,
        scope: str,
        key: Text,
        fn: Callable[[], Awaitable[Any]] | None = None,
        *,
        lease: Duration = LEASE,
        ttl: Duration | None = None,
        wait: Duration = WAIT,
        fingerprint: Text | None = None,
        attempt: Text | None = None,
        codec: Codec | None = None,
        shrink: Callable[[Any], Any] | None = None,
        timeout: Duration | None = None,
    ) -> Any:
        """Runs ``fn`` once for a scope and key. Duplicates get what it returned.

        With ``fn``, this runs it if necessary, and returns :class:`Ran` or :class:`Replayed`.
        Without ``fn``, this returns a decorator. The decorated function returns the value itself,
        and ``key``, ``fingerprint`` and ``attempt`` may be functions of its arguments.

        The call acquires the record, and waits up to ``wait`` seconds for the result of another
        holder: by default not at all, and at most 24 hours. It sends heartbeats at a third of the
        lease while ``fn`` runs. Then it completes the record with the returned value, encoded by
        ``codec``. ``shrink`` makes a smaller value from a result over the limit.

        ``ttl`` is how long the result is kept, from its completion: 24 hours by default. A retry
        that comes later finds no record, and runs ``fn`` again. So choose a ttl that is longer than
        any retry may take. Until the completion, it counts from the acquire. When it and the lease
        have passed, a holder that died is forgotten, and ``may_have_run`` is false. ``attempt`` is
        as for :meth:`lease`.

        If ``fn`` raises, the record is released and the error is raised again. If it raises
        :class:`Unsure`, the record is not released, and the next holder sees ``took_over``. If the
        complete fails, the record is not released either, and :class:`NotRecorded` carries the
        value. With asyncio, a cancellation stops ``fn`` and releases the record. It does not stop
        work in ``asyncio.to_thread``, so call ``current_lease().keep()`` before such work. The next
        holder then waits until the lease has run out, and sees ``may_have_run``. Once ``fn`` has
        returned, the complete goes on in the background.
        """
        options = self._options(lease, ttl, wait, timeout, codec, shrink)
        if fn is not None:
            chosen = options(fixed(fingerprint, "fingerprint"), fixed(attempt, "attempt"))
            return self._once(scope, fixed(key, "key"), fn, chosen)

        def decorate(action: Callable[..., Awaitable[Any]]) -> Callable[..., Any]:
            @functools.wraps(action)
            async def run(*args: Any, **kwargs: Any) -> Any:
                printed = of_call(fingerprint, args, kwargs)
                chosen = options(printed, of_call(attempt, args, kwargs))
                call = functools.partial(action, *args, **kwargs)
                return (await self._once(scope, of_call(key, args, kwargs), call, chosen)).value

            return run

        return decorate

    async def _once(
        self, scope: str, key: str, fn: Callable[[], Any], options: Options
    ) -> Outcome[Any]:
        name = queue_name(scope, key, options.fingerprint)
        while True:
            queue, leads = self._queues.join(name, options.attempt)
            if leads:
                break
            if not await self._queues.follow(queue, options):
                # The other call's action may hang, and may have run elsewhere since. So ask the
                # cluster. With the same attempt, it would give this call the other one's lease.
                options = options.apart_from(queue)
                queue = Queue(options.attempt)
                break
            shared = queue.outcome(options)
            if shared is not None:
                self._waited(scope, options)
                self._cluster.happened("replayed", scope)
                return shared
        try:
            return await self._lead(queue, options.acquire(scope, key), fn, options)
        except BaseException as error:
            queue.fail(error)
            raise
        finally:
            self._queues.end(name, queue)

    async def _lead(
        self, queue: Queue, command: Acquire, fn: Callable[[], Any], options: Options
    ) -> Outcome[Any]:
        acquired = await self._acquired(command, options)
        if isinstance(acquired, Replay):
            outcome = Replayed(decode(options.codec, acquired.payload))
            queue.share(acquired.payload)
            return outcome
        self._queues.acquired(queue, acquired.token)
        held = AsyncLease(self._cluster, self._connections, command, acquired, options.lease)
        async with held:
            outer = current.set(held)
            try:
                value = await act(fn)
                held.keep()
                if held._term.is_inherited():
                    forked = TenureError("a forked child returned from its parent's action")
                    raise not_recorded(value, held.token, forked)
            finally:
                current.reset(outer)
            queue.ran = True
            queue.share(await self._record(held, value, options))
        return Ran(value)

    async def _record(self, held: AsyncLease, value: object, options: Options) -> Payload | None:
        payload, failure = encode(options.codec, value)
        timeout = options.limits.timeout
        try:
            try:
                await held.complete(payload, timeout=timeout)
            except PayloadTooLarge as error:
                payload = shrink(options, value, error)
                await held.complete(payload, timeout=timeout)
        except Exception as error:
            raise not_recorded(value, held.token, error) from error
        if failure is not None:
            raise ResultNotSerializable(value=value, token=held.token) from failure
        return payload

    async def _acquired(self, command: Acquire, options: Options) -> Acquired | Replay:
        limits = replace(options.limits, wait=options.wait_left)
        try:
            call = operations.hold(self._cluster, command, options.lease, limits)
            acquired = await self._connections.drive(call)
        finally:
            self._waited(command.scope, options)
        if isinstance(acquired, Replay):
            self._cluster.happened("replayed", command.scope)
        return acquired

    def _waited(self, scope: str, options: Options) -> None:
        if options.limits.wait > 0:
            self._cluster.happened("waited", scope, time.monotonic() - options.began)
