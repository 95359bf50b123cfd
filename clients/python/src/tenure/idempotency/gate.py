"""Decides whether a request is passed through, refused, replayed or run, and what is recorded."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Callable

from tenure.answers import Payload
from tenure.commands import Duration, milliseconds
from tenure.defaults import LEASE, WAIT
from tenure.errors import (
    AlreadyComplete,
    AlreadyInProgress,
    FingerprintMismatch,
    InvalidArgument,
    LeaseLost,
    PayloadTooLarge,
    TenureError,
)
from tenure.idempotency import stored
from tenure.idempotency.key import read_key
from tenure.idempotency.problem import Problem
from tenure.idempotency.stored import Reply
from tenure.operations import PAYLOAD_BYTES

log = logging.getLogger("tenure")

PAUSE = 0.5
"""The pause between two tries to record a response, in seconds."""
NOT_RECORDED = ("idempotency-recorded", "false")
"""The header field of a response whose request may run again."""


def is_last_word(status: int) -> bool:
    """Whether a status is final for its request. The others ask the client to retry."""
    return 200 <= status < 500 and status not in (408, 421, 425, 429)


@dataclass(frozen=True)
class Options:
    """The options of a middleware. Durations are seconds or timedeltas."""

    methods: Collection[str] = ("POST", "PATCH")
    """The methods that are covered. Other requests pass through, even if they have a key."""
    optional: bool = False
    """Lets requests without a key pass through. By default they are refused."""
    strict: bool = False
    """Takes only keys in double quotes, as the IETF draft has them."""
    stores: Callable[[int], bool] = is_last_word
    """Whether a response with this status is stored. After another one, the record is released."""
    lease: Duration = LEASE
    """How long a handler is protected without a heartbeat."""
    ttl: Duration | None = None
    """How long a response is kept: 24 hours by default. A later retry runs again."""
    wait: Duration = WAIT
    """How long a duplicate waits for the first response before it gets 409."""
    request_limit: int = PAYLOAD_BYTES
    """Most bytes of the body of a covered request. It is held in memory."""
    response_limit: int = PAYLOAD_BYTES
    """Most bytes of a body that is stored. A larger one is sent, and does not run again."""
    unstored_headers: Collection[str] = ("set-cookie",)
    """Header fields that are not stored. A replay could bring back a login that has ended."""


def scope_of(service: str, principal: str) -> str:
    """The scope of a principal's records. The hash keeps the names of people out of logs."""
    return f"{service}.{hashlib.sha256(principal.encode()).hexdigest()}"


def fingerprint_of(method: str, target: bytes, body: bytes) -> str:
    """The hash of a request. It must never change. Otherwise a retry after an upgrade would look
    like another request."""
    whole = hashlib.sha256()
    # Each part follows its length, so that different requests never give the same bytes.
    for part in (method.encode(), target, body):
        whole.update(len(part).to_bytes(8, "big"))
        whole.update(part)
    return whole.hexdigest()


class Gate:
    """The rules of one middleware. Its methods raise :class:`Problem` to refuse a request."""

    def __init__(self, service: str, options: Options) -> None:
        if not service.strip() or len(service) > 63 or ":" in service or not service.isprintable():
            raise InvalidArgument("must have 1 to 63 characters and no ':'", "service")
        if options.response_limit > PAYLOAD_BYTES:
            raise InvalidArgument(f"must be at most {PAYLOAD_BYTES} bytes", "response_limit")
        for name in ("methods", "unstored_headers"):
            if isinstance(getattr(options, name), str):
                raise InvalidArgument("must be a list of names, not one text", name)
        for name in ("lease", "ttl", "wait"):
            milliseconds(getattr(options, name) or 0, name)
        self.options = options
        self._service = service
        self._methods = {method.upper() for method in options.methods}

    def covers(self, method: str, field: str | None) -> bool:
        """Whether a request with this ``Idempotency-Key`` needs a record."""
        # Flask and Django route "post" as POST.
        return method.upper() in self._methods and (field is not None or not self.options.optional)

    def key(self, field: str | None) -> str:
        """The key of a covered request."""
        if field is None:
            raise Problem("key_missing")
        return read_key(field, self.options.strict)

    def scope(self, principal: str | None) -> str:
        """The scope of a covered request."""
        if principal is None:
            raise Problem("no_principal")
        return scope_of(self._service, principal)

    def check_size(self, size: int) -> None:
        """Refuses a request whose body has this many bytes, if that is over the limit."""
        limit = self.options.request_limit
        if size > limit:
            raise Problem("body_too_large", f"nothing was run: the limit is {limit} bytes")

    def payload(self, reply: Reply) -> Payload:
        """What is recorded for a response that was read to its end, or beyond the limit."""
        if len(reply.body) > self.options.response_limit:
            return stored.mark(reply.status, "body-too-large")
        return stored.write(reply, self.options.unstored_headers)


def answer_to(error: Problem | TenureError) -> Reply:
    """The answer to a request that has got no lease."""
    if isinstance(error, Problem):
        return error.reply
    if isinstance(error, AlreadyComplete):
        return _replayed(error.replay.payload)
    if isinstance(error, AlreadyInProgress):
        return Problem("key_reused" if error.fingerprint_differs else "in_progress").reply
    if isinstance(error, FingerprintMismatch):
        return Problem("key_reused").reply
    log.warning("no lease, nothing was run: %s", error)
    return Problem("internal" if isinstance(error, InvalidArgument) else "store_unreachable").reply


def _replayed(payload: Payload | None) -> Reply:
    found = None if payload is None else stored.read(payload)
    if found is None:
        return Problem("record_unreadable").reply
    if isinstance(found, int):
        detail = (
            f"it was answered with {found} and is not run again: read what it made by other means"
        )
        return Problem("response_not_kept", detail, response_status=found).reply
    return replace(found, fields=[*found.fields, ("idempotent-replayed", "true")])


def may_pass(scope: str, error: TenureError) -> bool:
    """Logs a complete that has failed. Returns whether another try may succeed."""
    is_over = isinstance(error, (LeaseLost, InvalidArgument, PayloadTooLarge))
    what = "never recorded, it may run again" if is_over else "not recorded so far"
    log.warning("%s: a request was run, and %s: %s", scope, what, error)
    return not is_over
