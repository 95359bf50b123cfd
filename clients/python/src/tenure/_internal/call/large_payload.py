"""Keeps the base64 of a large payload out of the JSON codec, which would only copy it, slowly.

In a document, such base64 is bytes instead of text.
"""

import json
from collections.abc import Callable
from typing import Any

LARGE = 32 * 1024
"""More characters than an attribute, which may also be named "body", can have."""
_FIELD = b'"body":"'


def text_unless_large(base64: bytes) -> str | bytes:
    return base64 if len(base64) > LARGE else base64.decode()


def dumps(document: dict[str, Any], encode: Callable[[dict[str, Any]], bytes]) -> bytes:
    """The JSON of a request."""
    payload = document.get("payload")
    if payload is None or isinstance(payload["body"], str):
        return encode(document)
    # No string value can contain these quotes, and the attributes come later.
    before, _, after = encode({**document, "payload": {**payload, "body": ""}}).partition(_FIELD)
    return b"".join((before, _FIELD, payload["body"], after))


def loads(data: bytes) -> Any:
    """Parses the JSON of a response."""
    if len(data) > LARGE and (start := data.find(_FIELD, 0, LARGE)) >= 0:
        start += len(_FIELD)
        end = data.find(b'"', start)
        # A gateway that rewrites JSON may escape the slashes.
        if end - start > LARGE and data.find(b"\\", start, end) < 0:
            document = json.loads((data[:start] + data[end:]).decode())
            payload = document.get("payload") if isinstance(document, dict) else None
            if isinstance(payload, dict) and payload.get("body") == "":
                payload["body"] = data[start:end]
                return document
    return json.loads(data.decode())
