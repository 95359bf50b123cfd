"""What :mod:`tenure.asgi` and :mod:`tenure.wsgi` share. Nothing here does I/O.

Names, fingerprints, payloads and answers are those of the Rust layer ``tenure-idempotency``. So
services in both languages can serve the same keys.
"""

from tenure.idempotency.gate import Principal, scope_of
from tenure.idempotency.options import Fallback, Options, is_last_word
from tenure.idempotency.stored import Reply

__all__ = ["Fallback", "Options", "Principal", "Reply", "is_last_word", "scope_of"]
