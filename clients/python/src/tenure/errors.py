"""The errors of calls, and whether the write can still commit.

Check ``can_commit`` first. If it is false, the command changed no record. If it is true, the
command may have committed, or may still commit. Then send it again with the same attempt or token.
``NotRecorded`` always means that the action ran, and the client may still record its result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tenure.answers import Payload, Replay


class TenureError(Exception):
    """The base class of all errors of this package."""

    can_commit: bool = False
    """Whether the write may have committed, or may still commit."""

    _throttled: str | None = None
    """Why a node has throttled this caller: "rate_limit" or "unauthenticated"."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args, self.__dict__)


def _restore(kind: type[TenureError], args: tuple[Any, ...], state: dict[str, Any]) -> TenureError:
    """Makes an error from its pickle. This is necessary because the fields of an error are not the
    arguments of its message."""
    error = kind.__new__(kind, *args)
    error.__dict__.update(state)
    return error


class InvalidArgument(TenureError, ValueError):
    """A value is not valid in a request. ``field`` is its name, if it has one."""

    def __init__(self, detail: str, field: str | None = None) -> None:
        super().__init__(detail if field is None or field in detail else f"{field}: {detail}")
        self.detail = detail
        self.field = field


class Forbidden(TenureError):
    """The node does not accept the name in the endpoint. Use its IP address, or configure the name
    on the node."""


class Unauthenticated(TenureError):
    """The cluster needs a credential, and does not know the given one, or it has expired."""


class PermissionDenied(TenureError):
    """The credential is not allowed to do this. ``verb`` is what it lacks, such as "run"."""

    def __init__(self, detail: str, verb: str | None) -> None:
        super().__init__(detail)
        self.verb = verb


class Refused(TenureError):
    """A node refused the request for a reason that this version of the package does not know."""

    def __init__(self, detail: str, code: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.detail = detail
        self.code = code


class StorageFull(TenureError):
    """The disk is almost full. Only reads, release and purge still work."""


class PayloadTooLarge(TenureError):
    """The payload is over the limit (1 MiB). The lease is still held: complete with a smaller
    payload."""

    def __init__(self, limit: int, size: int) -> None:
        super().__init__(f"the payload has {size} bytes, the limit is {limit}")
        self.limit = limit
        self.size = size


class TooLargeForGateway(PayloadTooLarge):
    """A gateway has answered 413. It does not name its limit, so ``limit`` is an upper bound."""

    def __init__(self, size: int) -> None:
        super().__init__(max(0, size - 1), size)
        self.args = (f"a gateway refused a request of {size} bytes (413): raise its body limit",)


class FingerprintMismatch(TenureError):
    """The key was used before for another request, with another fingerprint."""

    def __init__(self, stored: str, received: str) -> None:
        super().__init__(f"the record's fingerprint is {stored}, the request's is {received}")
        self.stored = stored
        self.received = received


class TooLate(TenureError):
    """The command's ``not_after_ms`` had passed when it was decided."""


class LeaseLost(TenureError):
    """The token no longer holds the record: ``reason`` is "absent", "stolen" or "completed".

    A :class:`Lease` also uses other reasons. "expired" means that no heartbeat was answered in
    time, so another caller may steal the record. "completed", "released" and "abandoned" are used
    as soon as the holder itself ends the lease. ``current_token`` is the token that stole or
    completed the record.
    """

    def __init__(self, reason: str, current_token: int | None = None) -> None:
        super().__init__(f"lease lost: the record is {reason}")
        self.reason = reason
        self.current_token = current_token


class Unavailable(TenureError):
    """No node accepted the request before the deadline, and nothing was proposed."""


class OutcomeUnknown(TenureError):
    """The command may have committed, or may still commit.

    It is safe to send the command again with the same ``attempt`` (for an acquire) or token (for
    other commands). ``seen`` is the error or answer of a later send. It does not tell whether the
    earlier send committed.
    """

    can_commit = True

    def __init__(
        self, detail: str, *, seen: object | None = None, attempt: str | None = None
    ) -> None:
        super().__init__(f"the outcome is unknown: {detail}")
        self.detail = detail
        self.seen = seen
        self.attempt = attempt


class AlreadyInProgress(TenureError):
    """Another attempt still holds the record after the wait. The action did not run here.

    With ``expired``, its lease has run out in a manual scope, and no retry helps until an operator
    has acted.
    """

    def __init__(
        self,
        retry_after_ms: int,
        holder: str,
        token: int | None,
        fingerprint_differs: bool = False,
        expired: bool = False,
    ) -> None:
        holder_name = holder or "another attempt"
        until = f"its lease expires in {retry_after_ms} ms unless it is extended"
        if expired:
            until = (
                "its lease has expired in a manual scope, so an operator must act: "
                "`tenure lease complete` if the action had its effect, "
                "else `tenure lease hand-over`"
            )
        super().__init__(f"held by {holder_name}: {until}")
        self.retry_after_ms = retry_after_ms
        self.holder = holder
        self.token = token
        self.fingerprint_differs = fingerprint_differs
        self.expired = expired


class AlreadyComplete(TenureError):
    """The record is already COMPLETE, so there is no lease for it. ``replay`` has its result."""

    def __init__(self, replay: Replay) -> None:
        super().__init__("the record is complete")
        self.replay = replay


class Unsure(Exception):
    """Raise this in an action that may have had its effect, for example after a timeout.

    The record is not released then. Its lease runs out, and the next holder sees ``took_over``, so
    that it can look before it acts. Any other error ends the lease at once.

        try:
            return provider.charge(order, timeout=5)
        except TimeoutError as error:
            raise Unsure("the provider may have charged the card") from error
    """


class ReceiptError(TenureError):
    """A receipt cannot be written or trusted: its table is missing, the result cannot be stored, it
    is unfinished, or its transaction has not committed."""


class NotRecorded(TenureError):
    """The action ran and returned ``value``, but the result is not recorded.

    ``__cause__`` is the reason why the complete failed. If another try can help, the client goes on
    with tries and heartbeats in the background, for ``record_within``. Closing the client, and the
    end of the process, wait for that.
    """

    def __init__(self, detail: str, *, value: object, token: int, can_commit: bool) -> None:
        super().__init__(f"the action ran, its result is not recorded: {detail}")
        self.value = value
        self.token = token
        self.can_commit = can_commit


class ResultTooLarge(NotRecorded):
    """The result is over the payload limit. The client holds the record for one more lease, or
    until it is closed. In this time, ``client.complete(scope, key, token, less)`` stores a smaller
    result. After it, the record is completed with a mark, and duplicates get :class:`NoResult`.

    ``once(..., shrink=...)`` makes the smaller result automatically.
    """

    def __init__(
        self, *, value: object, token: int, limit: int, size: int, detail: str = ""
    ) -> None:
        detail = detail or f"it has {size} bytes, the limit is {limit}"
        super().__init__(detail, value=value, token=token, can_commit=False)
        self.limit = limit
        self.size = size


class ResultNotSerializable(NotRecorded):
    """The codec cannot encode ``value``. ``__cause__`` is the codec's exception.

    The record is COMPLETE without a result, so the action does not run again. Duplicates get
    :class:`NoResult`.
    """

    def __init__(self, *, value: object, token: int, advice: str = "") -> None:
        detail = "it cannot be serialized" + (f": {advice}" if advice else "")
        super().__init__(detail, value=value, token=token, can_commit=False)


class NoResult(TenureError):
    """The action ran before, but its result is not available. Do not run it again.

    Either the codec cannot decode ``payload``, or this is a :class:`ResultNotKept`.
    """

    def __init__(self, detail: str, payload: Payload | None) -> None:
        super().__init__(f"the action ran before: {detail}")
        self.payload = payload


class ResultNotKept(NoResult):
    """The action ran before. Its result was too large, or could not be encoded. In
    ``once_many``, this is also the error for a result that cannot be decoded."""
