"""The handshake of RPC ports. It tells the client the HTTP address of a node.

The dialler sends eight bytes and a handshake, and the node answers with one. Both are JSON after
their length, in all versions of the protocol. So a client that only speaks HTTP understands it.
"""

from __future__ import annotations

import json

MAGIC = b"tenure\r\n"
FRAME_BYTES = 4096
"""Most bytes of a handshake."""
TLS_ALERT = b"\x15\x03"
"""The first bytes of a server that expected TLS."""
ADVICE = "give the address of a node, such as 127.0.0.1:7601"
NEEDS_TLS = "the node needs TLS: pass the CA of its cluster as ca, or set TENURE_CA"
TLS_ONLY = "speaks only TLS"
"""What a secured node says to a client that speaks plain text, on either port."""


class NoNode(Exception):
    """The answer to a handshake leads to no node. The message says why, and what to do."""


def hello(credential: str | None) -> bytes:
    """The bytes of a handshake. No other frame follows, so any version of the protocol will do."""
    handshake = {
        "protocols": {"min": 3, "max": 65535},
        "build": {"build": "python", "min": 1, "max": 65535},
        "cluster_id": None,
        "role": "client",
        "credential": credential,
    }
    frame = json.dumps(handshake).encode()
    return MAGIC + len(frame).to_bytes(4, "little") + frame


class Reader:
    """Reads the answer to a handshake from the bytes of a connection, as they arrive."""

    def __init__(self) -> None:
        self._bytes = bytearray()

    def feed(self, data: bytes) -> bytes | None:
        """Adds received bytes. Empty ``data`` means the end of the stream. Returns all bytes when
        the answer is complete, or cannot be one."""
        self._bytes += data
        length = int.from_bytes(self._bytes[:4], "little")
        is_complete = len(self._bytes) >= 4 + min(length, FRAME_BYTES)
        return bytes(self._bytes) if is_complete or not data else None


def http_address(answer: bytes) -> str:
    """The HTTP address in the answer of a node. Raises :class:`NoNode` if there is none."""
    if not answer:
        raise NoNode(
            f"it closes connections without responding: if it is not a Tenure node, {ADVICE}; "
            "if it expects TLS, give a ca"
        )
    if answer.startswith(TLS_ALERT):
        raise NoNode("it expects TLS: give a ca, or https:// in the endpoint")
    try:
        ((kind, welcome),) = json.loads(answer[4:]).items()
        if kind != "accepted":
            reason = welcome.get("reason", kind)
            refusal = f"the node refused the handshake: {reason}"
            raise NoNode(NEEDS_TLS if TLS_ONLY in str(reason) else refusal)
        http = welcome.get("http")
    except (ValueError, AttributeError, RecursionError):
        raise NoNode(f"it is not a Tenure node: {ADVICE}") from None
    if not isinstance(http, str):
        raise NoNode("this RPC port does not tell the node's HTTP address: give that")
    return http
