"""One transaction with a receipt: claim, body, store, commit."""

import contextlib
import functools
import inspect
import json
import logging
import math
import os
import re
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from tenure._internal.call.operations import check_size
from tenure._internal.receipts.database import Database, run_blocking
from tenure._internal.receipts.dialects import MYSQL, POSTGRESQL, Fault
from tenure._internal.receipts.isolation import set_level
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.receipts.levels import checked_level
from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.request import may_write_elsewhere, open_request
from tenure._internal.value.interrupts import is_interrupt
from tenure.answers import Payload
from tenure.cluster import Cluster
from tenure.codec import Codec, Json, ReadBackError, annotated, decode, encode
from tenure.commands import Duration, seconds
from tenure.errors import (
    AlreadyInProgress,
    FingerprintMismatch,
    InvalidArgument,
    ReceiptError,
)
from tenure.receipts.adapter import Adapter, CommitHook

log = logging.getLogger("tenure")

WAIT = 5.0
"""For how many seconds a claim waits for another holder's transaction, by default."""
MAX_WAIT = 24 * 3600
TRIES = 3
REQUEST_STEP = "\x1frequest"
"""The step of a whole HTTP request. No program can choose it."""
_OUTER_ENDED = (
    "the database has rolled back the whole transaction that the receipt joined, as MySQL does "
    "after a deadlock: all of its writes are lost, so run that transaction again"
)
_TEXT = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]*")


class Name(NamedTuple):
    scope: str
    key: str
    step: str


class Receipt(NamedTuple):
    fingerprint: str | None
    attempt: str
    is_finished: bool
    payload: Payload | None


class TransactionOpen(AlreadyInProgress):
    """Another holder's transaction has claimed the receipt."""

    def __init__(self) -> None:
        super().__init__(1000, "", None)
        self.args = ("in progress: another holder's transaction has claimed the receipt",)


class _Retry(Exception):
    """A new transaction will see what this one cannot."""


class Payloads:
    """The codec of a body that returns a payload."""

    def encode(self, value: Payload | None) -> Payload | None:
        return value

    def decode(self, payload: Payload | None) -> Payload | None:
        return payload


def check_step(step: object) -> None:
    if not isinstance(step, str) or len(step) > 64 or not _TEXT.fullmatch(step):
        raise InvalidArgument("must be up to 64 characters, without control characters", "step")


def check_name(name: Name, fingerprint: object) -> None:
    """The cluster's rules, for a receipt without a lease. MySQL would truncate a longer name."""
    for field, text, most in (("scope", name.scope, 128), ("key", name.key, 255)):
        if not (isinstance(text, str) and text.strip() and _TEXT.fullmatch(text)):
            raise InvalidArgument(
                "must be text that is not blank, without control characters", field
            )
        if len(text) > most:
            raise InvalidArgument(f"must be at most {most} characters", field)
    if ":" in name.scope:
        raise InvalidArgument("must not contain ':'", "scope")
    check_step(name.step)
    is_hex = isinstance(fingerprint, str) and re.fullmatch("[0-9a-fA-F]{16,128}", fingerprint)
    if fingerprint is not None and not is_hex:
        raise InvalidArgument("must be 16 to 128 hex digits", "fingerprint")


def codec_of(
    body: Callable[[Any], Any], codec: Codec | None, returns: Any, default: Codec
) -> Codec:
    if returns is None:
        return ((type(default) is Json and annotated(body)) or default) if codec is None else codec
    if codec is not None:
        raise InvalidArgument("is for the default codec: give only one of them", "returns")
    return Json(returns)


@dataclass
class Transaction:
    """One call of :meth:`tenure.Held.transaction`."""

    ledger: Ledger
    name: Name
    fingerprint: str | None
    body: Callable[[Any], Any]
    codec: Codec
    wait: Duration = WAIT
    schema: str | None = None
    join: bool | None = None
    cluster: Cluster | None = None
    isolation: str | None = None
    also_accepts: Callable[[str], bool] = lambda _: False
    """Whether the same request may have had this other fingerprint."""

    def __post_init__(self) -> None:
        self._wait = max(0.001, seconds(self.wait, "wait"))
        if self._wait > MAX_WAIT:
            raise InvalidArgument("must be at most 24 hours", "wait")
        self.fingerprint = self.fingerprint.lower() if self.fingerprint else None
        self.isolation = checked_level(self.isolation)
        self.found: Receipt | None = None
        """The receipt of an earlier run, if the body did not run because of it."""
        self._attempt = os.urandom(16).hex()
        self._table = ""
        self._value: Any = None
        self._opened: OpenTransaction | None = None
        self._body_error: BaseException | None = None

    @contextlib.contextmanager
    def blocking_on_failure(self) -> Iterator[None]:
        """An action may handle an error of its body, but not a failure of the receipt itself."""
        try:
            yield
        except Exception as error:
            if error is not self._body_error and self.found is None:
                self.ledger.fail(self.name.step, error)
            raise

    async def run(self, database: Database) -> Any:
        step, adapter = self.name.step, database.adapter
        self._table = database.dialect.table(self.schema)
        self._check_join(database)
        request = open_request() if database.is_savepoint else None
        self.ledger.begin(step)
        outer = may_write_elsewhere.get()
        if not database.is_savepoint:
            may_write_elsewhere.set(lambda: step != REQUEST_STEP)
        try:
            self.found = found = await self._with_retries(database)
            attempt = self._attempt if found is None else found.attempt
            if request is not None and request.ledger is not self.ledger:
                request.join(self.ledger, step)
                request.before_commit.append(functools.partial(self._confirm, database, attempt))
            else:
                self.ledger.succeed(step, is_pending=database.is_joined)
            if database.is_joined and isinstance(adapter, Adapter):
                adapter.watch(_ReadBack(database, self._table, self.ledger, self.name, attempt))
        finally:
            may_write_elsewhere.set(outer)
            self.ledger.end(step)
        return self._value if found is None else decode(self.codec, found.payload)

    async def run_body(self, database: Database, tx: Any) -> Any:
        request = open_request()
        # Only the built-in adapters for asyncio have one.
        lifetime = None if request is None else getattr(request.adapter, "_lifetime", None)
        if request is None or lifetime is None:
            return await database.call(tx, self.body)

        def body(given: Any) -> Any:
            is_nested = request.is_handle(given)
            return lifetime.run_nested(self.body, given) if is_nested else self.body(given)

        return await database.call(tx, body)

    async def _confirm(self, database: Database, attempt: str, tx: Any) -> None:
        """The handler may have rolled back a savepoint around this receipt."""
        if not _is_own(await read(database, tx, self._table, self.name), attempt):
            self.ledger.settle(self.name.step, False)

    def _check_join(self, database: Database) -> None:
        if self.join is False and database.is_joined:
            raise InvalidArgument(
                "is False, but a transaction is open: end it first. If it is the request's, list "
                "the route in receipt_exclude, and in Django also use non_atomic_requests",
                "join",
            )
        if self.join is None and database.adapter._may_never_commit():
            raise InvalidArgument(
                "the session has begun a transaction by itself, as it does for any read, and the "
                "receipt's writes would be lost unless you commit it. End that transaction first, "
                "or pass join=True and commit it afterwards",
                "join",
            )

    def _open(self, database: Database, tx: Any) -> None:
        """Lets the locks and actions in the body end with this transaction."""
        if database.is_joined or database.is_savepoint:
            return
        self._opened = database.adapter._follow(tx) or OpenTransaction(is_blind=True)
        self._opened.is_shared, self._opened.level = True, self.isolation
        self._opened.use()

    async def _transact(self, database: Database, work: Callable[[Any], Any]) -> None:
        has_committed = False
        try:
            await database.transaction(work)
            has_committed = True
        finally:
            if self._opened is not None:
                self._opened.end(has_committed=has_committed)

    async def _with_retries(self, database: Database) -> Receipt | None:
        cause = None
        for _ in range(1 if database.is_joined else TRIES):
            try:
                return await self._try(database)
            except _Retry as retry:
                cause = retry.__cause__
        raise self._block(TransactionOpen()) from cause

    async def _try(self, database: Database) -> Receipt | None:
        """Returns the receipt of an earlier run, or None if the body has run."""
        found: Receipt | None = None
        failure: BaseException | None = None
        has_begun = is_committing = False

        async def work(tx: Any) -> None:
            nonlocal found, failure, has_begun, is_committing
            try:
                if has_begun:
                    raise ReceiptError("the adapter must call its function only once")  # noqa: TRY301
                has_begun = True
                if self.isolation is not None:
                    await set_level(database, tx, self.isolation)
                found = await self._claim(database, tx)
                if found is None:
                    self._open(database, tx)
                    try:
                        self._value = await self.run_body(database, tx)
                    except BaseException as error:
                        self._body_error = error
                        raise
                    await self._store(database, tx)
                    if self._opened is not None:
                        self._opened.check_commit()
            except BaseException as error:
                failure = failure or error
                raise
            is_committing = True

        try:
            await self._transact(database, work)
        except BaseException as error:
            fault = database.fault(error)
            if is_committing and fault in (Fault.CONFLICT, Fault.CONSTRAINT, Fault.DUPLICATE):
                # The database has refused the body's writes.
                self._body_error = error
            elif is_committing:
                cut_off = ReceiptError("the commit was interrupted, and its outcome is unknown")
                self._block(error if isinstance(error, Exception) else cut_off)
            elif failure is None and fault is Fault.LOCK_TIMEOUT:
                # SQLite can take its lock at BEGIN.
                raise self._block(TransactionOpen()) from error
            if failure is None or is_interrupt(error):
                raise
            if _has_ended_outer(database, failure, fault):
                raise self._block(ReceiptError(_OUTER_ENDED)) from failure.__cause__ or failure
        # A failed rollback must not hide the error, nor may an adapter swallow it.
        if failure is not None:
            raise failure
        if not is_committing:
            raise self._block(ReceiptError("the adapter returned before its function had ended"))
        return found

    async def _claim(self, database: Database, tx: Any) -> Receipt | None:
        try:
            if await self._insert(database, tx):
                return None
            found = await read(database, tx, self._table, self.name)
        except Exception as error:
            fault = database.fault(error)
            if fault is Fault.CONFLICT:
                raise _Retry from error
            if fault is Fault.LOCK_TIMEOUT:
                raise self._block(TransactionOpen()) from error
            if fault is Fault.READ_ONLY and (advice := database.adapter._read_only_advice()):
                raise ReceiptError(f"the receipt was refused as a write: {advice}") from error
            raise
        if found is None:
            # It was swept meanwhile.
            raise _Retry
        if found.attempt == self._attempt and not found.is_finished:
            return None
        stored, own = found.fingerprint, self.fingerprint
        if stored and own and stored != own and not self.also_accepts(stored):
            raise self._block(FingerprintMismatch(stored, own))
        if not found.is_finished:
            advice = "a body committed by itself. Check its effect, then delete the receipt"
            raise self._block(ReceiptError(f"the receipt is unfinished: {advice}"))
        return found

    async def _insert(self, database: Database, tx: Any) -> bool:
        """Whether the claim is known to have succeeded. Otherwise a read decides."""
        claim, table = database.dialect.claim, self._table
        values = (*self.name, self.fingerprint, self._attempt)
        if database.dialect is POSTGRESQL:
            previous = await database.limit_wait(tx, self._wait)
            row, _ = await database.execute(tx, claim, table, *values, table, previous)
            if row is None or row[1] is None:
                raise ReceiptError("the adapter's query did not return the rows of a statement")
            # The body may change the search path.
            self._table = row[1]
            return row[0] == "1"
        try:
            done = await database.execute(tx, claim, table, *values, wait=math.ceil(self._wait))
        except Exception as error:
            if database.fault(error) is Fault.DUPLICATE:
                return False
            raise
        return done.changed == 1

    async def _store(self, database: Database, tx: Any) -> None:
        payload = self._encode()
        own = (*self.name, self._attempt)
        result = (
            b"" if payload is None else bytes(payload.body),
            None if payload is None else payload.type or "",
            json.dumps(dict(payload.attributes)) if payload and payload.attributes else None,
        )
        store, table = database.dialect.store, self._table
        if database.dialect is POSTGRESQL:
            row, _ = await database.execute(tx, store, table, *own, *result)
            is_stored = row is not None and row[0] == self._attempt
        elif (changed := (await database.execute(tx, store, table, *result, *own)).changed) is None:
            is_stored = _is_own(await read(database, tx, table, self.name), self._attempt)
        else:
            is_stored = changed == 1
        if not is_stored:
            why = "the body has changed the receipt, or has ended the transaction"
            raise self._block(ReceiptError(f"the result was not stored: {why}"))

    def _encode(self) -> Payload | None:
        """Unlike that of ``once``, a result that duplicates cannot get can still be rolled back."""
        if inspect.iscoroutine(self._value):
            self._value.close()
            raise InvalidArgument("returned a coroutine: use `await lease.atransaction`", "body")
        try:
            try:
                payload = encode(self.codec, self._value)
            except ReadBackError as error:
                if error.replay != "converted" or (self.cluster and self.cluster.strict_results):
                    raise
                if self.cluster is None:
                    log.warning("a body in %s has run, but %s", self.name.scope, error)
                else:
                    self.cluster.read_back_failed(self.name.scope, error)
                payload = error.payload
            check_size(payload)
        except Exception as error:
            if is_interrupt(error):
                raise
            raise ReceiptError("rolled back: the result of the body cannot be stored") from error
        return payload

    def _block(self, error: Exception) -> Exception:
        return self.ledger.block(self.name.step, error)


class _ReadBack(CommitHook):
    """Confirms a commit. Hooks also fire for a COMMIT that PostgreSQL has made a rollback."""

    def __init__(
        self, database: Database, table: str, ledger: Ledger, name: Name, attempt: str
    ) -> None:
        self._database, self._table = database, table
        self._ledger, self._name, self._attempt = ledger, name, attempt
        self._dropped = weakref.finalize(self, ledger.settle, name.step, False)
        self._dropped.atexit = False

    def committed(self, connection: Any) -> None:
        if self._dropped.detach() is None:
            return
        found = None
        try:
            found = run_blocking(read(self._database, connection, self._table, self._name))
        except Exception as error:
            if is_interrupt(error):
                raise
            # The message of the error may have the key.
            kind = type(error).__name__
            log.warning("a receipt in %s could not be read back: %s", self._name.scope, kind)
        finally:
            self._ledger.settle(self._name.step, _is_own(found, self._attempt))

    def rolled_back(self) -> None:
        self._dropped()


def _has_ended_outer(database: Database, failure: BaseException, fault: Fault | None) -> bool:
    """Whether a failure that callers take for a duplicate has ended the transaction around the
    receipt. ``fault`` is that of the rollback to its savepoint."""
    if not (database.is_joined or database.is_savepoint):
        return False
    if isinstance(failure, _Retry) and failure.__cause__ and database.dialect is MYSQL:
        return True
    is_skipped = isinstance(failure, (_Retry, AlreadyInProgress, FingerprintMismatch))
    return is_skipped and fault is Fault.NO_SAVEPOINT


def _is_own(found: Receipt | None, attempt: str) -> bool:
    return found is not None and found.is_finished and found.attempt == attempt


async def sweep(database: Database, age: float, batch: int, schema: str | None) -> int:
    if database.is_joined:
        raise InvalidArgument("a sweep commits each batch: call it outside a transaction", "db")
    dialect, table = database.dialect, database.dialect.table(schema)

    async def delete(tx: Any) -> int:
        values = (f"{age:f}", str(batch)) if dialect is POSTGRESQL else ()
        numbers = {"microseconds": round(age * 1e6), "batch": batch}
        row, changed = await database.execute(tx, dialect.sweep, table, *values, **numbers)
        if row is None and changed is None:
            row, _ = await database.execute(tx, dialect.count, table)
        return (changed or 0) if row is None else int(row[0] or 0)

    total, deleted = 0, batch
    while deleted == batch:
        deleted = await database.transaction(delete)
        total += deleted
    return total


async def read(database: Database, tx: Any, table: str, name: Name) -> Receipt | None:
    row, _ = await database.execute(tx, database.dialect.read, table, *name)
    return _receipt_of(database, row)


async def peek(database: Database, tx: Any, table: str, name: Name, wait: float) -> Receipt | None:
    """Reads a receipt without locking it. A locked table is an error after ``wait`` seconds."""
    if database.dialect is POSTGRESQL:
        await database.limit_wait(tx, wait)
    row, _ = await database.execute(tx, database.dialect.peek, table, *name, wait=math.ceil(wait))
    return _receipt_of(database, row)


def _receipt_of(database: Database, row: list[str | None] | None) -> Receipt | None:
    if row is None:
        return None
    body = row.pop(2)
    fingerprint, attempt, kind, attributes = map(database.dialect.text, row)
    payload = None
    if body is not None and kind is not None:
        payload = Payload(bytes.fromhex(body), kind or None, json.loads(attributes or "{}"))
    return Receipt(fingerprint, attempt or "", body is not None, payload)
