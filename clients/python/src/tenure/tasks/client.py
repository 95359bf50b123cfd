"""The client for asyncio.

The client for threads is made from this file: see ``tests/test_twin.py``.
"""

from __future__ import annotations

import builtins
import functools
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Callable, Literal, TypeVar, overload

from tenure import operations
from tenure.answers import (
    Abandoned,
    AcquireOutcome,
    Answer,
    ClusterStatus,
    Completed,
    Erased,
    Extended,
    Holder,
    Listed,
    Payload,
    Purged,
    Record,
    Released,
    Replay,
    Waited,
)
from tenure.codec import Codec
from tenure.commands import (
    Abandon,
    Acquire,
    Command,
    Complete,
    Duration,
    Extend,
    Key,
    Release,
    key_text,
    milliseconds,
    new_attempt,
)
from tenure.defaults import LEASE, WAIT
from tenure.ending import Ending
from tenure.errors import AlreadyComplete, TenureError
from tenure.locks import HolderWatch, Locking
from tenure.many import Entry, Many, Outcomes, Results
from tenure.once import Name, Options, Outcome, Ran, Replayed, Run, refuse_unstarted, why
from tenure.settings import Given, Keyed, Settings, Text, of_call, only_for_decorator
from tenure.tasks.connections import Connections
from tenure.tasks.lease import AsyncLease, Entering, act
from tenure.tasks.lock import AsyncLock, locked
from tenure.withdrawal import or_withdraw

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")

T = TypeVar("T")
Item = TypeVar("Item")


class AsyncClient(Settings):
    """A client of one cluster, for asyncio. Make one and share it in the process.

    ``endpoints`` are addresses (``host:port``) of some nodes, either their HTTP or their RPC ports,
    or of a gateway (``https://…``). The default is the environment variable TENURE_ENDPOINTS.
    ``timeout`` limits a call with all its retries, not counting a ``wait``. ``holder`` is the
    leases' display name. ``send_timeout`` limits the wait for the answer to one send, and
    ``dial_timeout`` the time to open a connection. ``cluster_id`` is the id of the cluster. The
    default is the cluster of the first node that is reached. The client sends its requests directly
    to the leader when it knows the leader's address, unless ``follow_leader`` is false. ``codec``
    turns the results of :meth:`once` into payloads. The default is JSON. ``record_within`` is how
    long the client goes on trying to record a result.

    A result that does not decode to an equal value is logged, and counted in
    :attr:`read_back_failures`. With ``strict_results``, it raises :class:`ResultNotSerializable`.

    With ``region`` (or TENURE_REGION), calls go to the nearest endpoint of this region. It answers
    duplicates by itself, and other commands sooner than a far leader.

    ``observer`` is called with each :class:`Event` of :meth:`once` and :meth:`lease`, for the
    metrics of a service. It is called where they happen, in any thread, and must not block.

    ``ca`` is the path of a PEM file with the certificates to trust. ``credential`` is a text of the
    form ``tnr_ID_SECRET``, or ``credential_file`` is a file with it. The defaults are TENURE_CA,
    TENURE_CREDENTIAL and TENURE_CREDENTIAL_FILE. With any of them, the client speaks TLS. ``tls``
    is for all that these cannot express.
    """

    _connect: Callable[..., Connections] = Connections

    def _connections(self) -> Connections:
        place = Connections.place()
        found: Connections | None = self._places.get(place)
        if found is None:
            for other, connections in self._places.copy().items():
                if connections.is_gone():
                    self._places.pop(other, None)
            found = self._places.setdefault(place, self._connect(self._cluster))
        return found

    async def aclose(self) -> None:
        """Cancels the calls that wait for a lock, and closes the connections. Waits for results
        that are not recorded yet, and up to ``close_timeout`` for running lock blocks and cleanups.
        It takes no new lock meanwhile. Afterwards, the client can be used again."""
        connections = self._connections()
        with self._keeper.closing() as until:
            await connections.drive(self._keeper.wait_for_locks(until))
            await connections.close(until)
            await connections.drive(self._keeper.drain(until))

    async def shutdown(self) -> None:
        """Closes the client for good: a later ``lock``, ``lease`` or ``once`` raises
        :class:`Unavailable`. Cancels lock waiters, and waits for results that are not recorded."""
        with self._keeper.closing():
            try:
                await self.aclose()
            finally:
                self._keeper.is_shut_down = True
                self._keeper.cancel_waiters()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def acquire(
        self,
        scope: str,
        key: Key,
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
        call = operations.acquire(self._cluster, command, limits)
        if not attempt:
            call = or_withdraw(self._keeper, command, limits, call)
        return await self._connections().drive(call)

    async def complete(
        self,
        scope: str,
        key: Key,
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
        return await self._connections().drive(call)

    async def release(
        self, scope: str, key: Key, token: int, *, timeout: Duration | None = None
    ) -> Released:
        """Deletes a record that has no result. The next caller can acquire it, and does not learn
        of this holder."""
        command = Release(scope, key, token)
        call = operations.release(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def abandon(
        self, scope: str, key: Key, token: int, *, timeout: Duration | None = None
    ) -> Abandoned:
        """Ends a lease at once, and leaves the record. The next holder sees ``took_over``; in a
        manual scope, an operator must act. A cluster below version 5 refuses it."""
        command = Abandon(scope, key, token)
        call = operations.abandon(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def extend(
        self,
        scope: str,
        key: Key,
        token: int,
        lease: Duration,
        *,
        timeout: Duration | None = None,
    ) -> Extended:
        """Extends the lease to at least ``lease`` seconds from now. This is the holder's
        heartbeat."""
        command = Extend(scope, key, token, lease)
        call = operations.extend(self._cluster, command, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def get(
        self, scope: str, key: Key, *, stale: bool = False, timeout: Duration | None = None
    ) -> Record:
        """Reads a record. With ``stale``, any node may answer, and the answer may be out of
        date."""
        call = operations.get(self._cluster, scope, key, stale, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def wait(
        self, scope: str, key: Key, wait: Duration, *, timeout: Duration | None = None
    ) -> Waited:
        """Waits up to ``wait`` seconds until a record is COMPLETE, absent, or its lease expired."""
        call = operations.wait(self._cluster, scope, key, self._cluster.limits(timeout, wait))
        return await self._connections().drive(call)

    async def purge(self, limit: int | None = None, *, timeout: Duration | None = None) -> Purged:
        """Deletes purgeable records. The nodes also do this by themselves."""
        return await self._connections().drive(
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
            page, query["page_token"] = await self._connections().drive(call)
            for listed in page:
                yield listed
            if query["page_token"] is None:
                return

    async def cluster(self, *, timeout: Duration | None = None) -> ClusterStatus:
        """The members and the leader, as the answering node sees them. It needs no quorum."""
        call = operations.status(self._cluster, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def erase(
        self,
        scope: str,
        key: Key | None = None,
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
        which = {
            "key": None if key is None else key_text(key),
            "prefix": prefix,
            "all": all_keys or None,
        }
        what = {"scope": scope, **which, "in_progress": in_progress}
        call = operations.erase(self._cluster, what, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    async def batch(
        self, commands: Sequence[Command], *, timeout: Duration | None = None
    ) -> builtins.list[Answer | TenureError]:
        """Runs independent commands in one request. Returns a result or an error for each, in
        order."""
        call = operations.batch(self._cluster, commands, self._cluster.limits(timeout))
        return await self._connections().drive(call)

    def lease(
        self,
        scope: str,
        key: Key,
        *,
        lease: Duration = LEASE,
        ttl: Duration | None = None,
        wait: Duration = WAIT,
        fingerprint: str | None = None,
        attempt: str | None = None,
        on_error: Ending | None = None,
        timeout: Duration | None = None,
    ) -> Entering:
        """Acquires a record for a ``with`` block, which sends heartbeats and ends the lease at
        its end.

        No heartbeat is sent outside of the block: a lease without one runs out after ``lease``
        seconds. ``attempt`` is the caller's id for this try. A caller that has stored it, and comes
        back with it after a crash, gets its own lease again. ``ttl`` and ``on_error`` are as for
        :meth:`once`.

        Raises :class:`AlreadyComplete` or :class:`AlreadyInProgress` if the record cannot be
        acquired, and :class:`LeaseLost` if it was acquired but lost again at once.
        """
        given = Given(lease=lease, ttl=ttl, wait=wait, timeout=timeout, on_error=on_error)
        options = self._options(given)
        return Entering(self._lease((scope, key_text(key), fingerprint), attempt, options))

    async def _lease(self, name: Name, attempt: str | None, options: Options) -> AsyncLease:
        run = Run(self._keeper, {}, name, attempt, options)
        answer = await self._connections().drive(run.acquire())
        if isinstance(answer, Replay):
            self._cluster.happened("replayed", name[0])
            raise AlreadyComplete(answer)
        return AsyncLease._of(answer, self._connections)

    def lock(
        self,
        scope: str,
        key: Key,
        *,
        timeout: Duration | None = None,
        limit: int = 1,
        lease: Duration = LEASE,
        holder: str | None = None,
        max_hold: Duration | None = None,
        wait_through_outage: bool = False,
    ) -> AbstractAsyncContextManager[AsyncLock]:
        """Holds a lock during a ``with`` block. It is not reentrant.

        Entering the block waits in FIFO order, by default forever. After ``timeout`` seconds it
        raises :class:`AlreadyInProgress`; 0 is a try-lock. With ``limit``, up to 256 callers hold
        the lock at a time, as a semaphore. ``holder`` is what :meth:`holders` reports.

        In an outage, the wait raises :class:`Unavailable` or :class:`OutcomeUnknown`. With
        ``wait_through_outage``, it continues until ``timeout``.

        The lock is released when the block ends, also after an exception. If the lock was lost, or
        held for longer than ``max_hold`` seconds, the block raises :class:`LeaseLost`.
        """
        locking = Locking(
            self._keeper, scope, key, timeout, limit, lease, holder, max_hold, wait_through_outage
        )
        return locked(locking, self._connections)

    async def holders(self, scope: str, key: Key) -> AsyncIterator[Holder | None]:
        """Yields the current holder of a lock or None, and then each change. It may skip a holder
        that came and went. Raises :class:`Unavailable` if the cluster cannot be reached."""
        watch = HolderWatch(self._cluster, scope, key)
        while True:
            yield await self._connections().drive(watch.next())

    @overload
    def once(
        self,
        scope: str,
        key: Key,
        fn: Callable[[], Awaitable[T]],
        *,
        lease: Duration = ...,
        ttl: Duration | None = ...,
        wait: Duration = ...,
        fingerprint: str | None = ...,
        attempt: str | None = ...,
        codec: Codec | None = ...,
        shrink: Callable[[T], Any] | None = ...,
        returns: Any = ...,
        on_error: Ending | None = ...,
        timeout: Duration | None = ...,
        max_hold: Duration | None = ...,
        join: bool | None = ...,
        return_early: bool = ...,
    ) -> Awaitable[Outcome[T]]: ...

    @overload
    def once(
        self,
        scope: str,
        key: Keyed,
        fn: None = ...,
        *,
        lease: Duration = ...,
        ttl: Duration | None = ...,
        wait: Duration = ...,
        fingerprint: Text | None = ...,
        attempt: Text | None = ...,
        codec: Codec | None = ...,
        shrink: Callable[[Any], Any] | None = ...,
        returns: Any = ...,
        on_error: Ending | None = ...,
        timeout: Duration | None = ...,
        max_hold: Duration | None = ...,
        join: bool | None = ...,
        return_early: bool = ...,
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T]]]: ...

    def once(
        self,
        scope: str,
        key: Keyed,
        fn: Callable[[], Awaitable[Any]] | None = None,
        *,
        lease: Duration = LEASE,
        ttl: Duration | None = None,
        wait: Duration = WAIT,
        fingerprint: Text | None = None,
        attempt: Text | None = None,
        codec: Codec | None = None,
        shrink: Callable[[Any], Any] | None = None,
        returns: Any = None,
        on_error: Ending | None = None,
        timeout: Duration | None = None,
        max_hold: Duration | None = None,
        join: bool | None = None,
        return_early: bool = False,
    ) -> Any:
        """Runs ``fn`` once for a scope and key. Duplicates get what it returned.

        With ``fn``, this runs it if necessary, and returns :class:`Ran` or :class:`Replayed`.
        Without ``fn``, this returns a decorator. The decorated function returns the value itself,
        and ``key``, ``fingerprint`` and ``attempt`` may be functions of its arguments.

        The call acquires the record, and waits up to ``wait`` seconds for the result of another
        holder: by default not at all, and at most 24 hours. It sends heartbeats at a third of the
        lease while ``fn`` runs. Then it completes the record with the returned value, encoded by
        ``codec``. The default codec takes the type of the value from ``returns``, or else from the
        annotation of ``fn``. ``shrink`` makes a smaller value from a result over the limit.

        ``ttl`` is how long the result is kept, from its completion: 24 hours by default. A retry
        that comes later finds no record, and runs ``fn`` again. So choose a ttl that is longer than
        any retry may take. Until the completion, it counts from the acquire. When it and the lease
        have passed, a holder that died is forgotten, and ``may_have_run`` is false. ``attempt`` is
        as for :meth:`lease`.

        If ``fn`` raises, the lease ends and the error is raised again. The record is released,
        unless an action may have had its effect: then it is abandoned, and the next holder sees
        ``took_over``. That is so after a cancellation or an interrupt, after a takeover, and in a
        manual scope. ``on_error`` chooses the ending for errors of ``fn`` itself. After
        :class:`Unsure`, or if ``fn`` may go on in a thread, the lease is kept until it runs out.

        After ``max_hold`` seconds of ``fn``, the lease counts as lost and its heartbeats stop, so
        that a hung ``fn`` does not block the key forever. With asyncio, ``fn`` is cancelled then,
        or at an earlier loss. A result that still comes is stored, unless the key was taken over.

        Inside a whole-request receipt, ``join=True`` completes the record only after the request
        commits, and ``join=False`` completes it at once. The default is the latter, with a warning.

        If the complete fails, :class:`NotRecorded` carries the value. The client goes on recording
        it in the background, as it does if the caller is cancelled after ``fn`` has returned.

        With ``return_early``, the call returns before its result is recorded, which saves one
        commit. A crash can then repeat an action whose caller saw success, and other clients can
        briefly see it in progress. A later failure is logged, and counted in
        :attr:`early_return_failures`. The call still waits in a manual scope, with ``shrink``, if
        little of its lease is left, and while completes fail or are backed up.
        """
        given = Given(
            lease=lease,
            ttl=ttl,
            wait=wait,
            timeout=timeout,
            on_error=on_error,
            codec=codec if fn is None else self._codec(codec, returns, fn),
            shrink=shrink,
            max_hold=max_hold,
            join=join,
            return_early=return_early,
        )
        checked = self._options(given)
        if fn is not None:
            if callable(key) or callable(fingerprint) or callable(attempt):
                raise only_for_decorator(key=key, fingerprint=fingerprint, attempt=attempt)
            return self._once((scope, key_text(key), fingerprint), attempt, fn, checked)

        def decorate(action: Callable[..., Awaitable[Any]]) -> Callable[..., Any]:
            # An annotation may name a class that is defined after the function.
            @functools.cache
            def options() -> Options:
                return replace(checked, codec=self._codec(codec, returns, action))

            @functools.wraps(action)
            async def run(*args: Any, **kwargs: Any) -> Any:
                printed, tried = of_call(fingerprint, args, kwargs), of_call(attempt, args, kwargs)
                name = (scope, key_text(of_call(key, args, kwargs)), printed)
                call = functools.partial(action, *args, **kwargs)
                return (await self._once(name, tried, call, options())).value

            return run

        return decorate

    async def _once(
        self, name: Name, attempt: str | None, fn: Callable[[], Any], options: Options
    ) -> Outcome[Any]:
        connections = self._connections()
        run = Run(self._keeper, connections.flights, name, attempt, options)
        telemetry = self._cluster.telemetry
        watch = None if telemetry is None else telemetry.call("once", name[0], name[1])
        try:
            holding = await connections.drive(run.begin())
            if watch is not None:
                watch.acquired(holding)
            if isinstance(holding, Replayed):
                return holding
            try:
                value = await act((AsyncLease._of(holding, self._connections),), fn)
                refuse_unstarted(value)
            except GeneratorExit:
                raise
            except BaseException as error:
                if watch is not None:
                    watch.acted("failed")
                await connections.drive(holding.end(why(error, holding)))
                raise
            if watch is not None:
                watch.acted("ran")
            await connections.drive(run.record(value))
            return Ran(value)
        except BaseException as error:
            if watch is not None:
                watch.error = error
            raise
        finally:
            run.close()
            if watch is not None:
                watch.end()

    @overload
    async def once_many(
        self,
        scope: str,
        items: Iterable[Item],
        key: Callable[[Item], Key],
        action: Callable[[Item], Awaitable[T]],
        *,
        together: Literal[False] = ...,
        lease: Duration = ...,
        ttl: Duration | None = ...,
        fingerprint: Callable[[Item], str | None] | None = ...,
        codec: Codec | None = ...,
        returns: Any = ...,
        on_error: Ending | None = ...,
        timeout: Duration | None = ...,
        join: bool | None = ...,
    ) -> Outcomes[T]: ...

    @overload
    async def once_many(
        self,
        scope: str,
        items: Iterable[Item],
        key: Callable[[Item], Key],
        action: Callable[[builtins.list[Item]], Awaitable[Results[T]]],
        *,
        together: Literal[True],
        lease: Duration = ...,
        ttl: Duration | None = ...,
        fingerprint: Callable[[Item], str | None] | None = ...,
        codec: Codec | None = ...,
        returns: Any = ...,
        timeout: Duration | None = ...,
        join: bool | None = ...,
    ) -> Outcomes[T]: ...

    async def once_many(
        self,
        scope: str,
        items: Iterable[Any],
        key: Callable[[Any], Key],
        action: Callable[[Any], Awaitable[Any]],
        *,
        together: bool = False,
        lease: Duration = LEASE,
        ttl: Duration | None = None,
        fingerprint: Callable[[Any], str | None] | None = None,
        codec: Codec | None = None,
        returns: Any = None,
        on_error: Ending | None = None,
        timeout: Duration | None = None,
        join: bool | None = None,
    ) -> Outcomes[Any]:
        """Runs ``action`` once for each item, such as the messages of one poll of a queue.

        The records are acquired and completed in batches. The action runs for the new items one
        after the other, in order, also after one has failed. With ``together``, it runs once, with
        the list of all new items, and returns None or a list with a result for each. If it raises
        then, all of them are abandoned. Items with the same key run once. An item whose lease is
        lost does not start.

        Returns an outcome for each item: :class:`Ran`, :class:`Replayed`, :class:`NotKept`,
        :class:`Busy` or :class:`Failed`. Its ``committable`` is how many items from the start are
        done. An error of ``key`` or ``fingerprint`` fails only its item. An interrupt is raised.
        The other options are those of :meth:`once`.
        """
        chosen = self._codec(codec, returns, action, together)
        options = self._options(
            Given(lease=lease, ttl=ttl, timeout=timeout, on_error=on_error, codec=chosen, join=join)
        )
        entries = [Entry(item, key, fingerprint) for item in items]
        many, connections = (
            Many(self._keeper, scope, entries, options, together),
            self._connections(),
        )
        try:
            for window in many.windows():
                await connections.drive(many.acquire(window))
                for group in many.groups(window):
                    leases = tuple(AsyncLease._of(one.holding, self._connections) for one in group)
                    given = [one.item for one in group] if together else group[0].item
                    try:
                        value = await act(leases, functools.partial(action, given))
                        refuse_unstarted(value)
                    except BaseException as error:  # noqa: BLE001 - it is an outcome, or raised again
                        many.failed(group, error)
                    else:
                        many.returned(group, value)
                await connections.drive(many.conclude())
        finally:
            many.close()
        return many.outcomes()
