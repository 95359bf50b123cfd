"""A persistence layer for the idempotency utility of AWS Lambda Powertools for Python. It stores
the records in a Tenure cluster.

    from aws_lambda_powertools.utilities.idempotency import idempotent
    from tenure import Client
    from tenure.powertools import TenurePersistenceLayer

    store = TenurePersistenceLayer(Client("10.0.0.1:7601,10.0.0.2:7601"), scope="payments")

    @idempotent(persistence_store=store)
    def handler(event, context): ...

Each idempotency record becomes a Tenure record. INPROGRESS is an acquire, whose lease is the time
that the invocation has left. COMPLETED is a complete with the response as its payload. After an
exception, the lease ends as it does in ``once``. The hash of payload validation is the fingerprint.
If an invocation has lost its lease, its token is refused, so it cannot overwrite the result of the
next one. A database cannot prevent this.

Several functions may share one layer, nested or in threads. A forked child does not end the
invocations of its parent.
"""

import contextlib
import hashlib
import math
import re
import time
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from aws_lambda_powertools.utilities.idempotency.exceptions import (
    IdempotencyAlreadyInProgressError,
    IdempotencyItemAlreadyExistsError,
    IdempotencyItemNotFoundError,
    IdempotencyValidationError,
)
from aws_lambda_powertools.utilities.idempotency.persistence.base import BasePersistenceLayer
from aws_lambda_powertools.utilities.idempotency.persistence.datarecord import (
    STATUS_CONSTANTS,
    DataRecord,
)

from tenure._internal.call import operations
from tenure._internal.lease.ending import cause_of
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.withdrawal import Attempt
from tenure._internal.value.defaults import LEASE_MAX, LEASE_MIN
from tenure.answers import Absent, Acquired, InProgress, Payload, RecordInProgress, Replay
from tenure.codec import Json, decode, is_mark, mark
from tenure.commands import Acquire, Duration, milliseconds
from tenure.errors import AlreadyInProgress, FingerprintMismatch, PayloadTooLarge, TenureError
from tenure.threads.client import Client

KEY_CHARACTERS = 255
"""Longest key of a record."""
INVOCATIONS = 64
"""Most invocations that a thread remembers. The utility does not report one that is interrupted."""
_FINGERPRINT = re.compile("[0-9a-fA-F]{16,128}")


@dataclass(eq=False)
class _Invocation:
    """A call of an idempotent function."""

    data: object
    """The utility's copy of the event. It gives the same object at the start and at the end."""
    function: str
    left_ms: int | None
    holding: Holding | None = None
    continues: int | None = None
    """The token of the holder that it found. Only the replay of a durable function runs all the
    same: it continues that holder's execution, and records its result."""


class TenurePersistenceLayer(BasePersistenceLayer):
    """A ``persistence_store`` for the idempotency utility of AWS Lambda Powertools, which stores
    its records in a Tenure cluster, under ``scope``.

    An invocation's lease lasts as long as its remaining Lambda time. If no Lambda context was
    registered, it lasts ``lease`` seconds. The default is then the record's whole expiry time (at
    most 24 hours), as in Powertools' other stores, so a crashed invocation blocks retries for that
    long. Give ``client`` a ``timeout`` that is shorter than the Lambda function's.
    """

    def __init__(
        self, client: Client, *, scope: str = "powertools", lease: Duration | None = None
    ) -> None:
        self._function: ContextVar[str] = ContextVar("function")
        self._begun: ContextVar[tuple[_Invocation, ...]] = ContextVar("begun", default=())
        self._served: ContextVar[_Invocation] = ContextVar("served")
        super().__init__()  # type: ignore[no-untyped-call]
        self._client = client
        self._scope = scope
        self._lease_ms = None if lease is None else milliseconds(lease, "lease")

    @property
    def function_name(self) -> str:
        """The name of the idempotent function, which Powertools sets for each call, and uses as the
        default prefix of keys. Each thread has its own value."""
        return self._function.get(self._latest_function)

    @function_name.setter
    def function_name(self, name: str) -> None:
        self._latest_function = name
        self._function.set(name)

    def save_inprogress(
        self, data: dict[str, Any], remaining_time_in_millis: int | None = None
    ) -> None:
        """Acquires the lease for the event ``data``, for ``remaining_time_in_millis``. Powertools
        calls this method before the function runs. Raises IdempotencyItemAlreadyExistsError for a
        duplicate, but :class:`tenure.ResultNotKept` if the earlier result was not kept, and
        IdempotencyValidationError if payload validation finds a different payload."""
        # The utility converts that into a time of day, which is an hour off when summer time ends.
        invocation = _Invocation(data, self.function_name, remaining_time_in_millis)
        try:
            with self._serving(invocation):
                super().save_inprogress(data, remaining_time_in_millis)
        finally:
            if invocation.holding is not None or invocation.continues is not None:
                self._remember(invocation)

    def save_success(self, data: dict[str, Any], result: dict[str, Any]) -> None:
        """Stores ``result`` as the response to the event ``data``. Powertools calls this method
        after the function returns. If the result exceeds 1 MiB or cannot be serialized, the method
        raises, and completes the record without it, so the function does not run again."""
        invocation = self._take(data)
        with self._serving(invocation):
            try:
                super().save_success(data, result)
            except BaseException as error:
                holding = invocation.holding
                if holding is not None and not holding.time.is_inherited():
                    self._conclude(holding, error)
                raise

    def delete_record(self, data: dict[str, Any], exception: Exception) -> None:
        """Ends the lease for the event ``data`` without a result. Powertools calls this method
        after the function raises ``exception``. Normally the record is deleted, so that a retry
        runs the function again. After :class:`tenure.Unsure` the lease must expire first. In a
        manual scope, any exception leaves the record for an operator to resolve."""
        invocation = self._take(data)
        if invocation.holding is not None:
            self._client._connections().drive(invocation.holding.end(cause_of(exception)))
        with self._serving(invocation):
            super().delete_record(data, exception)

    @contextlib.contextmanager
    def _serving(self, invocation: _Invocation) -> Iterator[None]:
        # A nested function has left its own name.
        self._function.set(invocation.function)
        outer = self._served.set(invocation)
        try:
            yield
        finally:
            self._served.reset(outer)

    def _remember(self, invocation: _Invocation) -> None:
        begun = [*self._begun.get(), invocation]
        if len(begun) > INVOCATIONS:
            begun.remove(next((one for one in begun[:-1] if one.holding is None), begun[0]))
        self._begun.set(tuple(begun))

    def _take(self, data: object) -> _Invocation:
        """The innermost invocation with this event. Events that cannot change are not copied, so a
        duplicate that was turned away may have had the same object."""
        begun = self._begun.get()
        alike = [one for one in reversed(begun) if one.data is data] or [
            one
            for one in reversed(begun)
            if one.data == data and one.function == self.function_name
        ]
        if not alike:
            return _Invocation(data, self.function_name, None)
        found = min(alike, key=lambda one: one.holding is None)
        self._begun.set(tuple(one for one in begun if one is not found))
        return found

    def _conclude(self, holding: Holding, error: BaseException) -> None:
        """Sees to it that a function whose response is not recorded does not run again."""
        if holding.state.is_concluded:
            return
        if holding.outstanding is None or isinstance(error, PayloadTooLarge):
            with contextlib.suppress(TenureError):
                self._complete(holding, mark(error))
        holding.hand_over()

    def _complete(self, holding: Holding, payload: Payload) -> None:
        call = holding.complete(payload, holding.cluster.limits(None), self._ttl_ms / 1000)
        self._client._connections().drive(call)

    def _get_expiry_timestamp(self) -> int:
        # The utility's own method also uses the time of day.
        return int(time.time() + self.expires_after_seconds)

    @property
    def _ttl_ms(self) -> int:
        return max(1, int(self.expires_after_seconds * 1000))

    def _put_record(self, data_record: DataRecord) -> None:
        invocation, cluster = self._served.get(), self._client._cluster
        now_ms, left_ms = time.time() * 1000, invocation.left_ms
        lease_ms = (self._lease_ms or self._ttl_ms) if left_ms is None else int(left_ms)
        lease = min(max(lease_ms / 1000, LEASE_MIN), LEASE_MAX)
        key, fingerprint = record_key(data_record.idempotency_key), self._fingerprint(data_record)
        command = Acquire(self._scope, key, lease, self._ttl_ms / 1000, fingerprint=fingerprint)
        limits = cluster.limits(None)
        attempt = Attempt(self._client._keeper, command, limits)
        try:
            call = attempt.run(operations.acquire(cluster, command, limits), hides_attempt=True)
            answer = self._client._connections().drive(call)
        except FingerprintMismatch as error:
            raise _other_payload() from error
        if isinstance(answer, Acquired):
            invocation.holding = Holding(self._client._keeper, command, answer, lease)
            attempt.withdraw_after(invocation.holding)
            return
        if not isinstance(answer, InProgress):
            found = _completed(data_record, answer, now_ms)
            self._save_to_cache(found)
        elif answer.fingerprint_differs:
            raise _other_payload()
        elif answer.expired:
            found = _Expired(data_record, answer)
        else:
            invocation.continues = answer.token
            expiry_ms = math.ceil(now_ms) + answer.retry_after_ms
            found = _in_progress(data_record, data_record.expiry_timestamp, expiry_ms)
        raise IdempotencyItemAlreadyExistsError(old_data_record=found)

    def _get_record(self, idempotency_key: str) -> DataRecord:
        now_ms = time.time() * 1000
        record = self._client.get(self._scope, record_key(idempotency_key))
        if isinstance(record, Absent):
            raise IdempotencyItemNotFoundError
        asked = DataRecord(idempotency_key, payload_hash=record.fingerprint or "")
        if isinstance(record, RecordInProgress):
            expiry_s = math.ceil((now_ms + record.ttl_until_ms - record.at.now_ms) / 1000)
            return _in_progress(asked, expiry_s, math.ceil(now_ms) + record.lease_left_ms)
        replay = Replay(
            record.token, record.payload, record.completed_ms, record.expires_ms, record.at
        )
        return _completed(asked, replay, now_ms)

    def _update_record(self, data_record: DataRecord) -> None:
        invocation = self._served.get()
        payload = Payload(data_record.response_data.encode(), "application/json")
        if invocation.holding is not None and not invocation.holding.time.is_inherited():
            self._complete(invocation.holding, payload)
        elif invocation.continues is not None:
            key, ttl = record_key(data_record.idempotency_key), self._ttl_ms / 1000
            self._client.complete(self._scope, key, invocation.continues, payload, ttl=ttl)
        else:
            raise TenureError("this thread did not begin the invocation that it is to complete")

    def _delete_record(self, data_record: DataRecord) -> None:
        """:meth:`delete_record` has ended the lease, because only it knows the error."""

    def _fingerprint(self, data_record: DataRecord) -> str | None:
        if not (self.payload_validation_enabled and data_record.payload_hash):
            return None
        if _FINGERPRINT.fullmatch(data_record.payload_hash):
            return data_record.payload_hash
        return hashlib.sha256(data_record.payload_hash.encode()).hexdigest()


def record_key(idempotency_key: str) -> str:
    """Returns the Tenure key for a Powertools idempotency key: the key itself, or ``sha256#`` and
    its hex SHA-256 if it has more than 255 characters."""
    if len(idempotency_key) <= KEY_CHARACTERS:
        return idempotency_key
    return f"sha256#{hashlib.sha256(idempotency_key.encode()).hexdigest()}"


class _Expired(DataRecord):
    """A record that waits for an operator. The utility has no such status, and wraps all errors of
    a store. So this raises the utility's own error when its status is read."""

    def __init__(self, asked: DataRecord, answer: InProgress) -> None:
        super().__init__(asked.idempotency_key)
        self._error = AlreadyInProgress(0, answer.holder, answer.token, expired=True)

    @property
    def status(self) -> str:
        """Raises IdempotencyAlreadyInProgressError."""
        what = f"{self.idempotency_key} is {self._error}"
        raise IdempotencyAlreadyInProgressError(what) from self._error


def _in_progress(asked: DataRecord, expiry_s: int | None, lease_until_ms: int) -> DataRecord:
    return DataRecord(
        asked.idempotency_key,
        STATUS_CONSTANTS["INPROGRESS"],
        expiry_s,
        lease_until_ms,
        payload_hash=asked.payload_hash,
    )


def _completed(asked: DataRecord, replay: Replay, now_ms: float) -> DataRecord:
    """A completed record. Its expiry is in this machine's time: what is left of the ttl, from
    now. Raises :class:`ResultNotKept` for a mark."""
    if is_mark(replay.payload):
        decode(Json(), replay.payload)
    expiry_s = math.ceil((now_ms + replay.expires_ms - replay.at.now_ms) / 1000)
    body = b"" if replay.payload is None else replay.payload.body
    return DataRecord(
        asked.idempotency_key,
        STATUS_CONSTANTS["COMPLETED"],
        expiry_s,
        response_data=body.decode(),
        payload_hash=asked.payload_hash,
    )


def _other_payload() -> IdempotencyValidationError:
    return IdempotencyValidationError("Payload does not match stored record for this event key")
