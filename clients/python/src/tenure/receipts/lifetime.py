"""Ends a body's access to its connection.

``asyncio.gather`` leaves the other tasks running when one fails. Their queries would otherwise run
after the rollback: outside of any transaction, or in that of the connection's next user.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import Any, Callable

from tenure.errors import ReceiptError
from tenure.receipts.adapter import awaited

after_response: ContextVar[bool] = ContextVar("tenure_after_response", default=False)
"""True in a request's background tasks, which begin after its transaction has ended."""


class Lifetime:
    """The lifetime of one body. Each of the body's queries runs in a ``with`` block of it."""

    def __init__(self) -> None:
        self._has_returned = self._has_ended = False
        self._in_flight = 0
        self._idle = asyncio.Event()
        self._late_failure: BaseException | None = None

    def __enter__(self) -> None:
        if self._has_ended:
            error = ReceiptError(
                "the receipt's transaction has ended: await each query in the body"
            )
            self._late_failure = self._late_failure or error
            raise error
        self._in_flight += 1
        self._idle.clear()

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._has_returned:
            self._late_failure = self._late_failure or error
        self._in_flight -= 1
        if not self._in_flight:
            self._idle.set()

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

    async def _end(self) -> None:
        self._has_ended = True
        if self._in_flight:
            await self._idle.wait()

    def check(self) -> None:
        """Raises if a query has failed that the body can no longer know about."""
        if self._late_failure is not None:
            raise unawaited_failure() from self._late_failure


def unawaited_failure() -> ReceiptError:
    return ReceiptError("rolled back: a query that the body did not await has failed")
