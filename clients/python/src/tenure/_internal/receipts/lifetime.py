"""Ends a body's access to its connection.

``asyncio.gather`` leaves the other tasks running when one fails. Their queries would otherwise run
after the rollback: outside of any transaction, or in that of the connection's next user.
"""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from tenure.errors import ReceiptError
from tenure.receipts.adapter import awaited

after_response: ContextVar[Callable[[], bool]] = ContextVar("tenure_after_response", default=bool)
"""Returns True in a request's background tasks, which begin after its transaction has ended."""
_nested: ContextVar[tuple[Lifetime, ...]] = ContextVar("tenure_nested_bodies", default=())
"""The bodies of the nested receipts that the running code has come from."""


class Lifetime:
    """The lifetime of one body. Each of the body's queries runs in a ``with`` block of it."""

    def __init__(self, root: Lifetime | None = None) -> None:
        self._root = root
        self._has_returned = self._has_ended = False
        self._in_flight = 0
        self._idle = asyncio.Event()
        self._late_failure: BaseException | None = None

    def _with_nested(self) -> list[Lifetime]:
        return [self, *(nested for nested in _nested.get() if nested._root is self)]

    def __enter__(self) -> None:
        lifetimes = self._with_nested()
        for one in lifetimes:
            if one._has_ended:
                error = ReceiptError(
                    "the receipt's transaction has ended: await each query in the body"
                )
                one._late_failure = one._late_failure or error
                raise error
        for one in lifetimes:
            one._in_flight += 1
            one._idle.clear()

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._has_returned:
            self._late_failure = self._late_failure or error
        for one in self._with_nested():
            one._in_flight -= 1
            if not one._in_flight:
                one._idle.set()

    async def run(self, body: Callable[[Any], Any], handle: Any) -> Any:
        """Runs the body, and waits for the queries that it has started."""
        try:
            value = await awaited(body(handle))
            self._has_returned = True
            # A task that the body has just created gets to send its query.
            await asyncio.sleep(0)
        except Exception:
            await self._end()
            raise
        finally:
            self._has_ended = True
        await self._end()
        self.check()
        return value

    async def run_nested(self, body: Callable[[Any], Any], handle: Any) -> Any:
        """Runs the body of a receipt that is a savepoint. If it fails, its tasks lose their access,
        because their writes would follow the rollback and commit with the request."""
        nested, outer = Lifetime(self), _nested.get()
        _nested.set((*outer, nested))
        try:
            return await awaited(body(handle))
        except BaseException as error:
            nested._has_ended = True
            if isinstance(error, Exception):
                await nested._end()
            raise
        finally:
            _nested.set(outer)

    async def _end(self) -> None:
        self._has_ended = True
        if self._in_flight:
            await self._idle.wait()

    def check(self) -> None:
        """Raises if a query has failed that the body can no longer know about."""
        if self._late_failure is not None:
            raise unawaited_failure() from self._late_failure


def current_task() -> object:
    """The running task, or None in a thread without an event loop."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def unawaited_failure() -> ReceiptError:
    return ReceiptError("rolled back: a query that the body did not await has failed")
