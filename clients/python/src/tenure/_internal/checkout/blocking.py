"""Runs a checkout's coroutines with a blocking database and client."""

import contextlib
import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from tenure import receipts
from tenure._internal.checkout.flow import Flow, Job, Place, Response
from tenure._internal.checkout.steps import Body, Decision, Transact
from tenure._internal.checkout.unfinished import Unfinished, unfinished
from tenure._internal.receipts import drivers
from tenure._internal.receipts.database import run_blocking
from tenure._internal.receipts.protocol import Payloads
from tenure.answers import Payload
from tenure.errors import InvalidArgument
from tenure.held import current_lease
from tenure.threads.client import Client


async def call(function: Callable[..., Any], *args: Any) -> Any:
    value = function(*args)
    if inspect.iscoroutine(value):
        value.close()
        raise InvalidArgument("a function of the checkout is asynchronous: use AsyncCheckout")
    return value


class Blocking:
    def __init__(self, flow: Flow, db: Any, schema: str | None) -> None:
        self._flow, self._db, self._schema = flow, db, schema

    def check_out(self, quote: Callable[[Any], Any], place: Place) -> Decision | Response:
        if (lease := current_lease()) is None:
            return self._flow.responses["no_key"]
        transact, quoting = self._transact(lease.transaction), functools.partial(call, quote)
        return run_blocking(self._flow.check_out(lease, transact, quoting, place))

    def finish(self, client: Client, job: Job) -> list[bool]:
        """Returns False for each payment that has failed, and True for each other one."""
        with self._connect() as db:
            payments = drivers.run(db, lambda it: unfinished(it, self._flow.name, self._schema))
        return [self._finish(it, client, job) for it in payments]

    def _finish(self, payment: Unfinished, client: Client, job: Job) -> bool:
        scope, key, fingerprint, *_ = payment

        async def hold(respond: Callable[[], Awaitable[Payload]]) -> None:
            with client.lease(scope, key, fingerprint=fingerprint, on_error="abandon") as lease:
                lease.complete(await respond())

        transact = self._transact(
            functools.partial(receipts.transaction, scope=scope, key=key, fingerprint=fingerprint)
        )
        return run_blocking(self._flow.finish(payment, transact, hold, job))

    def _transact(self, transaction: Callable[..., Any]) -> Transact:
        async def transact(step: str, body: Body) -> Any:
            with self._connect() as db:
                return transaction(
                    db,
                    body=lambda tx: run_blocking(body(tx)),
                    step=step,
                    codec=Payloads(),
                    schema=self._schema,
                    join=False,
                )

        return transact

    def _connect(self) -> Any:
        """A ``scoped_session`` is callable too, but its sessions belong to the application."""
        is_factory = callable(self._db) and not hasattr(self._db, "registry")
        return self._db() if is_factory else contextlib.nullcontext(self._db)
