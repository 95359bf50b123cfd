"""Encodes results as payloads, and decodes them."""

from __future__ import annotations

import hashlib
import json
from typing import Any, Protocol

from tenure.answers import Payload
from tenure.errors import NoResult

NO_RESULT = "application/vnd.tenure.no-result"
"""The type of a payload which means that the action ran, but its result could not be serialized."""


class Codec(Protocol):
    """Turns results into payloads and back. A decoded value should equal the encoded one."""

    def encode(self, value: Any) -> Payload | None:
        """May raise any exception if the value cannot be encoded."""

    def decode(self, payload: Payload | None) -> Any:
        """May raise any exception if ``payload`` does not come from this codec."""


class Json:
    """Stores results as JSON. A duplicate gets only what JSON can store: tuples come back as lists,
    and keys as text.

    A record that was completed without a payload, by another program, reads as None.
    """

    def encode(self, value: Any) -> Payload | None:
        """Raises TypeError or ValueError if ``value`` is not JSON. NaN and infinities are not."""
        return Payload.of_json(value)

    def decode(self, payload: Payload | None) -> Any:
        """Raises ValueError if the payload is not JSON."""
        return None if payload is None else json.loads(payload.body)


def without_result(error: Exception) -> Payload:
    """The payload for a result that cannot be serialized."""
    return Payload(b"", NO_RESULT, {"error": type(error).__name__})


def decode(codec: Codec, payload: Payload | None) -> Any:
    """Decodes the result in a payload. Raises :class:`NoResult` if there is none."""
    if payload is not None and payload.type == NO_RESULT:
        raise NoResult("its result could not be serialized then", payload)
    try:
        return codec.decode(payload)
    except Exception as error:
        raise NoResult("the stored payload is not what the codec reads", payload) from error


def fingerprint(value: object) -> str:
    """The fingerprint of a request: the SHA-256 of its JSON with sorted keys. Raises TypeError if
    it is not JSON.

    >>> fingerprint({"to": "a@example.org", "cents": 990})[:16]
    '6bb89e7eacbae8d5'
    """
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), allow_nan=False)
    return hashlib.sha256(text.encode()).hexdigest()
