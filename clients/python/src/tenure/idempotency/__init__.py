"""The options and helpers that all ``Idempotency-Key`` middlewares share.

Scopes, fingerprints, stored responses and error responses match those of the Rust crate
``tenure-idempotency``, so services in both languages can serve the same keys.
"""

from __future__ import annotations

import hashlib
import uuid
from typing import Union

from tenure.commands import key_text
from tenure.idempotency.options import Fallback, Options, is_last_word
from tenure.idempotency.stored import Reply

__all__ = ["Fallback", "Options", "Principal", "Reply", "is_last_word", "scope_of"]

Principal = Union[str, int, uuid.UUID, None]
"""The ID of the authenticated user or tenant that sent a request. Each principal has its own
idempotency keys. None and the empty string mean that the request is anonymous."""


def scope_of(service: str, principal: str | int | uuid.UUID) -> str:
    """Returns the scope in which a middleware stores one user's records: ``service``, a dot, and
    the hex SHA-256 of ``principal``, the user's ID. Use it to look up or erase that user's records.
    The hash keeps user names out of logs."""
    return f"{service}.{hashlib.sha256(key_text(principal).encode()).hexdigest()}"
