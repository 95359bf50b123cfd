"""The handshake of RPC ports. It tells the client the HTTP address of a node.

The dialler sends eight bytes and a handshake, and the node answers with one. Both are JSON after
their length, in all versions of the protocol. So a client that only speaks HTTP understands it.
"""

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
    """Internal: an endpoint's response to the RPC handshake has no HTTP address of a Tenure node,
    for example because the endpoint is another program or requires TLS. The message says why, and
    what to do."""


def hello(credential: str | None) -> bytes:
    """Internal: returns the handshake bytes that the client sends to a node's RPC port to learn the
    node's HTTP address. They include ``credential``, if one is given."""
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
    """Internal: buffers the bytes from a node's RPC port until its length-prefixed response to the
    handshake is complete."""

    def __init__(self) -> None:
        self._bytes = bytearray()

    def feed(self, data: bytes) -> bytes | None:
        """Internal: appends received bytes to the buffer. Empty ``data`` means that the connection
        was closed. Returns None if more bytes are needed. Returns all buffered bytes once the
        handshake response is complete, has reached 4 KiB, or the connection was closed."""
        self._bytes += data
        length = int.from_bytes(self._bytes[:4], "little")
        is_complete = len(self._bytes) >= 4 + min(length, FRAME_BYTES)
        return bytes(self._bytes) if is_complete or not data else None


def http_address(answer: bytes) -> str:
    """Internal: returns the node's HTTP address (``host:port``) from its response to the RPC
    handshake. Raises :class:`NoNode` if the response is a refusal, has no address, or is not from a
    Tenure node."""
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
    except ValueError, AttributeError, RecursionError:
        raise NoNode(f"it is not a Tenure node: {ADVICE}") from None
    if not isinstance(http, str):
        raise NoNode("this RPC port does not tell the node's HTTP address: give that")
    return http
