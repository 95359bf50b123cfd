"""The name of :mod:`tenure.handshake` in earlier releases."""

from tenure.handshake import (
    ADVICE,
    FRAME_BYTES,
    MAGIC,
    TLS_ALERT,
    NoNode,
    Reader,
    hello,
    http_address,
)

__all__ = [
    "ADVICE",
    "FRAME_BYTES",
    "MAGIC",
    "TLS_ALERT",
    "NoNode",
    "Reader",
    "hello",
    "http_address",
]
