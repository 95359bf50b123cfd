"""A persistence layer for the idempotency utility of AWS Lambda Powertools for Python. It stores
the records in a Tenure cluster.

    from aws_lambda_powertools.utilities.idempotency import idempotent
    from tenure import Client
    from tenure.powertools import TenurePersistenceLayer

    store = TenurePersistenceLayer(Client("10.0.0.1:7601,10.0.0.2:7601"), scope="payments")

    @idempotent(persistence_store=store)
    def handler(event, context): ...

Each idempotency record becomes a Tenure record. INPROGRESS is an acquire, whose lease is the time
that the invocation has left. COMPLETED is a complete with the response as its payload. An exception
is a release. The hash of payload validation is the fingerprint. If an invocation has lost its
lease, its token is refused, so it cannot overwrite the result of the next one. A database cannot
prevent this.

The layer stores the token of an invocation by thread. The utility stays on one thread during an
invocation. A forked child does not get the tokens of its parent.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import threading
import time
from typing import Any

from aws_lambda_powertools.utilities.idempotency.exceptions import (
    IdempotencyItemAlreadyExistsError,
    IdempotencyItemNotFoundError,
    IdempotencyValidationError,
)
from aws_lambda_powertools.utilities.idempotency.persistence.base import BasePersistenceLayer
from aws_lambda_powertools.utilities.idempotency.persistence.datarecord import (
    STATUS_CONSTANTS,
    DataRecord,
)

from tenure.answers import Absent, Acquired, InProgress, Payload, RecordInProgress, Replay
from tenure.commands import Duration, milliseconds
from tenure.defaults import LEASE_MAX, LEASE_MIN
from tenure.errors import FingerprintMismatch, LeaseLost, TenureError
from tenure.threads.client import Client

KEY_CHARACTERS = 255
"""Longest key of a record."""
_FINGERPRINT = re.compile("[0-9a-fA-F]{16,128}")


class _Held(threading.local):
    """The tokens of the invocations of one thread."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.tokens: dict[str, int] = {}
        """The tokens by key."""
        self.left_ms: int | None = None
        """The remaining time of the latest invocation, if it is known."""
        self.found: tuple[str, int] | None = None
        """The key of the latest record that was found in progress, and its holder's token."""


class TenurePersistenceLayer(BasePersistenceLayer):
    """Stores idempotency records as records of ``scope``.

    ``lease`` protects an invocation whose remaining time is unknown, because no Lambda context was
    registered. By default, its lease is as long as its record is kept, as in the utility's other
    stores. Then no other invocation can take over if it dies. The ``timeout`` of the client should
    be shorter than the function's.
    """

    def __init__(
        self, client: Client, *, scope: str = "powertools", lease: Duration | None = None
    ) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._client = client
        self._scope = scope
        self._lease_ms = None if lease is None else milliseconds(lease, "lease")
        self._invocations = _Held()

    def save_inprogress(
        self, data: dict[str, Any], remaining_time_in_millis: int | None = None
    ) -> None:
        """Starts an invocation. Its lease is the time that it has left."""
        # The utility converts this into a time of day, which is an hour off when summer time ends.
        self._held.left_ms = remaining_time_in_millis
        super().save_inprogress(data, remaining_time_in_millis)

    def _get_expiry_timestamp(self) -> int:
        # The utility's own method also uses the time of day.
        return int(time.time() + self.expires_after_seconds)

    @property
    def _ttl_ms(self) -> int:
        return max(1, int(self.expires_after_seconds * 1000))

    def _put_record(self, data_record: DataRecord) -> None:
        key = record_key(data_record.idempotency_key)
        now_ms = time.time() * 1000
        left_ms = self._held.left_ms
        lease_ms = (self._lease_ms or self._ttl_ms) if left_ms is None else int(left_ms)
        try:
            answer = self._client.acquire(
                self._scope,
                key,
                lease=min(max(lease_ms / 1000, LEASE_MIN), LEASE_MAX),
                ttl=self._ttl_ms / 1000,
                fingerprint=self._fingerprint(data_record),
            )
        except FingerprintMismatch as error:
            raise _other_payload() from error
        if isinstance(answer, Acquired):
            self._held.tokens[key] = answer.token
            return
        if isinstance(answer, InProgress):
            if answer.fingerprint_differs:
                raise _other_payload()
            # A durable function's replay goes on in spite of this error. It then uses the token of
            # the holder that it found. If that holder is gone by then, the token is refused.
            self._held.found = (key, answer.token)
            expiry_ms = math.ceil(now_ms) + answer.retry_after_ms
            found = _in_progress(data_record, data_record.expiry_timestamp, expiry_ms)
        else:
            found = _completed(data_record, answer, now_ms)
            self._save_to_cache(found)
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
        key = record_key(data_record.idempotency_key)
        token = self._take_token(key)
        if token is None:
            raise TenureError("this thread did not begin the invocation that it is to complete")
        payload = Payload(data_record.response_data.encode(), "application/json")
        self._client.complete(self._scope, key, token, payload, ttl=self._ttl_ms / 1000)

    def _delete_record(self, data_record: DataRecord) -> None:
        key = record_key(data_record.idempotency_key)
        token = self._take_token(key)
        if token is None:
            return
        try:
            self._client.release(self._scope, key, token)
        except LeaseLost:
            # The invocation ran into its timeout, and the next one has taken over the record.
            return

    @property
    def _held(self) -> _Held:
        if self._invocations.process != os.getpid():
            # After a fork, the tokens belong to the parent.
            self._invocations = _Held()
        return self._invocations

    def _take_token(self, key: str) -> int | None:
        token = self._held.tokens.pop(key, None)
        found = self._held.found
        if token is None and found is not None and found[0] == key:
            return found[1]
        return token

    def _fingerprint(self, data_record: DataRecord) -> str | None:
        if not (self.payload_validation_enabled and data_record.payload_hash):
            return None
        if _FINGERPRINT.fullmatch(data_record.payload_hash):
            return data_record.payload_hash
        return hashlib.sha256(data_record.payload_hash.encode()).hexdigest()


def record_key(idempotency_key: str) -> str:
    """The key of a record: the idempotency key, or its hash if it is too long."""
    if len(idempotency_key) <= KEY_CHARACTERS:
        return idempotency_key
    return f"sha256#{hashlib.sha256(idempotency_key.encode()).hexdigest()}"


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
    now."""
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
