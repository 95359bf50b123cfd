"""Tells a whole and final response from one that is cut short or says "try again"."""

import json
import re

from tenure._internal.lease.ending import Cause
from tenure._internal.lease.hold import Holding
from tenure.errors import ReceiptError
from tenure.idempotency.options import TURNED_AWAY
from tenure.idempotency.stored import Fields, Reply

_SENDFILE = (
    "x-sendfile",
    "x-sendfile2",
    "x-accel-redirect",
    "x-lighttpd-send-file",
    "x-litespeed-location",
)


def retry_cause(reply: Reply) -> Cause | None:
    """Why the lease ends without a result, if this response asks for the request again."""
    status = reply.status
    if status in TURNED_AWAY:
        return Cause.NOT_BEGUN
    if status in (408, 419, 499, 504):
        return Cause.CUT_OFF
    if status == 429 or not 200 <= status < 500:
        return Cause.FAILED
    if status >= 400 and (_field(reply.fields, "retry-after") is not None or _is_retryable(reply)):
        return Cause.CUT_OFF
    return None


def renders_obstacle(holding: Holding, reply: Reply) -> bool:
    """Whether a response stands for a retryable error of Tenure. If the handler has caught that
    error itself, only a status for a conflict shows this."""
    return holding.has_raised_obstacle or (holding.has_met_obstacle and reply.status in (409, 423))


def hides_error(holding: Holding, reply: Reply) -> bool:
    """Whether an exception handler has turned an error into a 2xx."""
    return holding.has_raised and reply.status < 300


def declared_length(method: str, status: int, fields: Fields) -> int | None:
    """How many bytes of body the head of a response promises."""
    length = _field(fields, "content-length") or ""
    has_body = method.upper() != "HEAD" and status not in (204, 304)
    return int(length) if has_body and re.fullmatch("[0-9]{1,18}", length) else None


def is_truncated(size: int, declared: int | None, fields: Fields) -> bool:
    """Whether a body has ended early. With a sendfile header, the web server supplies it."""
    if size >= (declared or 0):
        return False
    return size > 0 or not any(name.lower() in _SENDFILE for name, _ in fields)


def require_whole(method: str, reply: Reply, limit: int) -> None:
    """Raises for a truncated response. One that is over the limit has not been read to its end."""
    size, declared = len(reply.body), declared_length(method, reply.status, reply.fields)
    if size <= limit and is_truncated(size, declared, reply.fields):
        raise ReceiptError("the response is shorter than its Content-Length")


def _is_retryable(reply: Reply) -> bool:
    """Whether a handler passes on a retryable refusal of Tenure."""
    media_type = (_field(reply.fields, "content-type") or "").partition(";")[0]
    if media_type.strip().lower() != "application/problem+json":
        return False
    try:
        problem = json.loads(reply.body)
        return problem["retryable"] is True and problem["type"].startswith("urn:tenure:problem:")
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return False


def _field(fields: Fields, wanted: str) -> str | None:
    return next((str(value).strip() for name, value in fields if name.lower() == wanted), None)
