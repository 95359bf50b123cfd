"""The errors of Tenure that a later call may not get. A response made from one is not final."""

from tenure._internal.lease import blocks
from tenure.errors import (
    AlreadyInProgress,
    LeaseLost,
    LockWaitExceeded,
    OutcomeUnknown,
    Refused,
    RetryLater,
    StorageFull,
    Unavailable,
)

_RETRYABLE = (
    AlreadyInProgress,
    LeaseLost,
    LockWaitExceeded,
    OutcomeUnknown,
    RetryLater,
    StorageFull,
    Unavailable,
)


def is_obstacle(error: BaseException) -> bool:
    is_quota = isinstance(error, Refused) and error.code == "quota_exceeded"
    return is_quota or isinstance(error, _RETRYABLE)


def note(error: BaseException) -> None:
    """Tells the requests around a call of its error, because their frameworks may hide it."""
    if is_obstacle(error):
        for holding in blocks.running():
            holding.note_obstacle()
