"""What :mod:`tenure.asgi` and :mod:`tenure.wsgi` share. Nothing here does I/O.

Names, fingerprints, payloads and answers are those of the Rust layer ``tenure-idempotency``. So
services in both languages can serve the same keys.
"""

from tenure.idempotency.gate import Options, scope_of

__all__ = ["Options", "scope_of"]
