"""The options and helpers that all ``Idempotency-Key`` middlewares share.

Scopes, fingerprints, stored responses and error responses match those of the Rust crate
``tenure-idempotency``, so services in both languages can serve the same keys.
"""

from tenure.idempotency.gate import Principal, scope_of
from tenure.idempotency.options import Fallback, Options, is_last_word
from tenure.idempotency.stored import Reply

__all__ = ["Fallback", "Options", "Principal", "Reply", "is_last_word", "scope_of"]
