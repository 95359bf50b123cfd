"""Commands as values, for :meth:`tenure.Client.batch`. Durations are seconds or timedeltas."""

import base64
import functools
import math
import os
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from tenure._internal.value.frozen import quick_init
from tenure.answers import Payload
from tenure.errors import InvalidArgument

Duration = float | timedelta
"""A length of time: a number of seconds, or a timedelta."""
Key = str | int | uuid.UUID
"""The identifier that all duplicates of an action share. It is stored as a string of 1 to 255
characters, so ``1`` and ``"1"`` are the same key."""


def key_text(key: Key) -> str:
    """Converts a key to its stored string: an integer to decimal, and a UUID to lower case with
    hyphens. Raises :class:`InvalidArgument` for any type other than these and ``str``."""
    if isinstance(key, str):
        return key
    if isinstance(key, uuid.UUID):
        return str(key)
    if isinstance(key, int) and not isinstance(key, bool):
        return str(int(key))
    raise InvalidArgument(f"must be a text, an integer or a UUID, not {type(key).__name__}", "key")


PLACEHOLDER_KEYS = ("undefined", "null", "None", "[object Object]")
"""What a missing value becomes as text. Unrelated actions would share such a key."""


def action_key(key: Key) -> str:
    """As :func:`key_text`, for the key of an action. Raises :class:`InvalidArgument` for the text
    of a missing value, such as "None"."""
    text = key_text(key)
    if text in PLACEHOLDER_KEYS:
        raise InvalidArgument(f"must not be {text!r}, a placeholder for a missing value", "key")
    return text


def seconds(duration: Duration, name: str) -> float:
    """Converts a duration to seconds. It must be finite and not negative."""
    try:
        value = duration.total_seconds() if isinstance(duration, timedelta) else float(duration)
    except ValueError:
        raise InvalidArgument("must be a number of seconds, or a timedelta", name) from None
    if not math.isfinite(value) or value < 0:
        raise InvalidArgument("must be a finite number of seconds, not negative", name)
    return value


@functools.lru_cache(maxsize=64)
def milliseconds(duration: Duration, name: str) -> int:
    """Converts a duration to whole milliseconds. It is never rounded silently."""
    exact = seconds(duration, name) * 1000
    whole = round(exact)
    # For a duration of a year, a float is less precise than a millionth of a millisecond.
    if exact != whole and not math.isclose(exact, whole, rel_tol=1e-15, abs_tol=1e-6):
        raise InvalidArgument("must be a whole number of milliseconds", name)
    return whole


def new_attempt() -> str:
    """Returns a new attempt ID, which is a random UUID. Pass the same ID as ``attempt`` on every
    retry of one acquire, so that a retry gets the same lease back instead of finding it in
    progress."""
    # Several times faster than the module uuid.
    r = os.urandom(16).hex()
    return f"{r[:8]}-{r[8:12]}-4{r[13:16]}-a{r[17:20]}-{r[20:]}"


@quick_init
@dataclass(frozen=True)
class Acquire:
    """A command for ``Client.batch`` that requests the lease on a record. Its response is
    :class:`Acquired`, :class:`Replay` or :class:`InProgress`. It keeps its attempt ID, so sending
    it again gets the same lease back while that attempt holds the record."""

    scope: str
    key: Key
    lease: Duration | None = None
    """How long the lease lasts unless it is extended, in seconds. The default is 30."""
    ttl: Duration | None = None
    """How long the result is stored, in seconds from the complete. The default is 24 hours. A
    record that is not completed is kept for at least this long after the last heartbeat, unless it
    is released or erased."""
    holder: str | None = None
    """The display name that other callers see. The default is the client's ``holder``."""
    fingerprint: str | None = None
    """A hash of the request, as 16 to 128 hex digits, which detects a key that is reused for a
    different request. It is not checked on a takeover."""
    not_after_ms: int | None = None
    """A deadline in milliseconds of cluster time: compute it from a response's ``at.now_ms``, not
    from your own clock. A command that is processed after the deadline fails with
    :class:`TooLate`."""
    attempt: str = field(default_factory=new_attempt)
    """The attempt ID, random by default. An acquire with the holder's ID gets the same lease
    back."""

    def body(self) -> dict[str, Any]:
        """Returns the JSON body of this command for ``POST /v1/acquire``, as a dict."""
        body: dict[str, Any] = {"scope": self.scope, "key": key_text(self.key)}
        if self.attempt is not None:
            body["attempt"] = self.attempt
        if self.holder is not None:
            body["holder"] = self.holder
        if self.lease is not None:
            body["lease_ms"] = milliseconds(self.lease, "lease")
        if self.ttl is not None:
            body["ttl_ms"] = milliseconds(self.ttl, "ttl")
        if self.fingerprint is not None:
            body["fingerprint"] = self.fingerprint
        if self.not_after_ms is not None:
            body["not_after_ms"] = self.not_after_ms
        return body


@dataclass(frozen=True)
class AcquireLock(Acquire):
    """Acquires a lock, or one of the ``limit`` slots of a semaphore. It never shares a batch."""

    limit: int = 1

    def body(self) -> dict[str, Any]:
        """The body of the command in the HTTP API."""
        return super().body() if self.limit == 1 else {**super().body(), "limit": self.limit}


@quick_init
@dataclass(frozen=True)
class Complete:
    """A command for ``Client.batch`` that stores ``payload`` as the result of a record's action,
    and ends the lease. A ``payload`` of None completes the record without a result. A payload over
    the scope's ``--max-result-size`` completes the record, but is not kept. Repeating a successful
    complete changes nothing. Otherwise the command fails with :class:`LeaseLost` if ``token`` no
    longer holds the record."""

    scope: str
    key: Key
    token: int
    payload: Payload | None = None
    ttl: Duration | None = None
    """How long the result is stored, in seconds from now. The default is the TTL of the acquire."""
    not_after_ms: int | None = None
    """A deadline in milliseconds of cluster time: compute it from a response's ``at.now_ms``, not
    from your own clock. A command that is processed after the deadline fails with
    :class:`TooLate`."""

    def body(self) -> dict[str, Any]:
        """Returns the JSON body of this command for ``POST /v1/complete``, as a dict."""
        return self._body(bytes.decode)

    def _body(self, finish: Callable[[bytes], object]) -> dict[str, Any]:
        """``finish`` gets the base64 of the payload."""
        body: dict[str, Any] = {"scope": self.scope, "key": key_text(self.key), "token": self.token}
        if self.ttl is not None:
            body["ttl_ms"] = milliseconds(self.ttl, "ttl")
        if (payload := self.payload) is not None:
            body["payload"] = {} if payload.type is None else {"type": payload.type}
            body["payload"]["body"] = finish(base64.b64encode(payload.body))
            if payload.attributes:
                body["payload"]["attributes"] = dict(payload.attributes)
        if self.not_after_ms is not None:
            body["not_after_ms"] = self.not_after_ms
        return body


@dataclass(frozen=True)
class Release:
    """A command for ``Client.batch`` that deletes a record without storing a result, so that the
    next caller runs the action as if it were the first. It fails with :class:`LeaseLost` if
    ``token`` no longer holds the record."""

    scope: str
    key: Key
    token: int
    not_after_ms: int | None = None
    """A deadline in milliseconds of cluster time: compute it from a response's ``at.now_ms``, not
    from your own clock. A command that is processed after the deadline fails with
    :class:`TooLate`."""

    def body(self) -> dict[str, Any]:
        """Returns the JSON body of this command for ``POST /v1/release``, as a dict."""
        return _given(
            scope=self.scope,
            key=key_text(self.key),
            token=self.token,
            not_after_ms=self.not_after_ms,
        )


@dataclass(frozen=True)
class Abandon:
    """A command for ``Client.batch`` that ends a lease at once but leaves the record, so that the
    next holder sees in ``took_over`` that the action may have run. Under the manual takeover
    policy, the record then waits for an operator. The command fails with :class:`LeaseLost` if
    ``token`` no longer holds the record."""

    scope: str
    key: Key
    token: int
    not_after_ms: int | None = None
    """A deadline in milliseconds of cluster time: compute it from a response's ``at.now_ms``, not
    from your own clock. A command that is processed after the deadline fails with
    :class:`TooLate`."""

    def body(self) -> dict[str, Any]:
        """Returns the JSON body of this command for ``POST /v1/abandon``, as a dict."""
        return Release(self.scope, self.key, self.token, self.not_after_ms).body()


@dataclass(frozen=True)
class Extend:
    """A command for ``Client.batch`` that extends a lease to at least ``lease`` seconds from now: a
    heartbeat. It fails with :class:`LeaseLost` if ``token`` no longer holds the record."""

    scope: str
    key: Key
    token: int
    lease: Duration
    not_after_ms: int | None = None
    """A deadline in milliseconds of cluster time: compute it from a response's ``at.now_ms``, not
    from your own clock. A command that is processed after the deadline fails with
    :class:`TooLate`."""

    def body(self) -> dict[str, Any]:
        """Returns the JSON body of this command for ``POST /v1/extend``, as a dict."""
        return _given(
            scope=self.scope,
            key=key_text(self.key),
            token=self.token,
            lease_ms=milliseconds(self.lease, "lease"),
            not_after_ms=self.not_after_ms,
        )


Command = Acquire | Complete | Release | Abandon | Extend
"""Any command that ``Client.batch`` accepts."""


def _given(**members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value is not None}
