"""The options and helpers that all ``Idempotency-Key`` middlewares share.

Scopes, fingerprints, stored responses and error responses match those of the Rust crate
``tenure-idempotency``, so services in both languages can serve the same keys.
"""

import enum
import hashlib
import json
import uuid
from collections.abc import Mapping

from tenure.answers import Payload
from tenure.commands import key_text
from tenure.errors import InvalidArgument
from tenure.idempotency import stored
from tenure.idempotency.options import Fallback, Options, is_last_word
from tenure.idempotency.stored import Reply

__all__ = [
    "ANONYMOUS",
    "Fallback",
    "Options",
    "Principal",
    "Reply",
    "is_last_word",
    "response_payload",
    "response_status",
    "scope_of",
]


class Anonymous(enum.Enum):
    """The type of :data:`ANONYMOUS`."""

    ANONYMOUS = enum.auto()


ANONYMOUS = Anonymous.ANONYMOUS
"""What a principal function returns for a request that it knows to be anonymous, although the
request may have an ``Authorization`` header. With ``allow_anonymous``, such a request passes."""

Principal = str | int | uuid.UUID | Anonymous | None
"""The ID of the authenticated user or tenant that sent a request. Each principal has its own
idempotency keys. None and the empty string mean that no principal was found."""


def scope_of(service: str, principal: str | int | uuid.UUID) -> str:
    """Returns the scope in which a middleware stores one user's records: ``service``, a dot, and
    the hex SHA-256 of ``principal``, the user's ID. Use it to look up or erase that user's records.
    The hash keeps user names out of logs."""
    return f"{service}.{hashlib.sha256(key_text(principal).encode()).hexdigest()}"


def response_payload(
    status: int, body: object, headers: Mapping[str, str] | None = None
) -> Payload:
    """Returns a response in the middleware's format. Complete a request's record with it, and
    retries get that response. A ``body`` of bytes is stored as it is, and any other as JSON. Raises
    :class:`InvalidArgument` for a status or headers that cannot be replayed."""
    fields = {name.lower(): value for name, value in (headers or {}).items()}
    if not isinstance(body, bytes):
        body = json.dumps(body, allow_nan=False).encode()
        fields.setdefault("content-type", "application/json")
    payload = stored.write(Reply(status, list(fields.items()), body), ())
    if not 200 <= status < 600 or not isinstance(stored.read(payload), Reply):
        raise InvalidArgument("a response needs a status of 200 to 599, and valid headers")
    return payload


def response_status(payload: Payload | None) -> int | None:
    """Returns the status of the response in a request's record, or None if the payload is no
    response, as when an operator has completed the record."""
    found = None if payload is None else stored.read(payload)
    return found.status if isinstance(found, Reply) else found
