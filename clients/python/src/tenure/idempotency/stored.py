"""The payload of a response. Its body is the response's body, and its type is the media type.

The attributes are ``http-response`` (the version of this format), ``status``, and either ``fields``
or ``not-kept``. ``fields`` has a line ``name: value`` for each header field, in order. ``not-kept``
is the reason why a response was not stored. The last line of ``fields`` may be ``tenure-host``, the
host name of the request. The proxy also writes ``tenure-path``. Neither is part of the response.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass

from tenure.answers import Payload

FIELDS_BYTES = 16 * 1024 - 256
"""Most bytes of header fields: the limit for all attributes of a payload, less the others."""
OF_ONE_MESSAGE = (
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "proxy-authenticate",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
)
"""Header fields that are not stored, because a replay is another message on another connection."""

_HOST = "tenure-host"
_OF_THE_REQUEST = (_HOST, "tenure-path")
_TYPE = re.compile(r"[!-~]([\t -~]{0,253}[!-~])?")
_LINE = re.compile(r"([!#$%&'*+.^_`|~0-9a-z-]+): ([\t -~\x80-\xff]*)\n")

Fields = list[tuple[str, str]]
"""Header fields. Each character is a byte."""


@dataclass(frozen=True)
class Reply:
    """A complete HTTP response, as the middleware's ``store`` and ``strip`` hooks receive it.
    ``fields`` are the headers, as ``(name, value)`` pairs."""

    status: int
    fields: Fields
    body: bytes

    def fields_with_length(self) -> Fields:
        """Returns the response's headers with a ``Content-Length`` for its body appended. Nothing
        is appended for status 204 or 304. An existing ``Content-Length`` is not removed."""
        length = [] if self.status in (204, 304) else [("content-length", str(len(self.body)))]
        return self.fields + length


def write(reply: Reply, left_out: Collection[str], host: str | None = None) -> Payload:
    """The payload for a response, without its cookies and the fields named in ``left_out``."""
    fields = [(name.lower(), value) for name, value in reply.fields]
    named = ",".join(value for name, value in fields if name == "connection").split(",")
    unstored = (*OF_ONE_MESSAGE, *_OF_THE_REQUEST, "set-cookie", *named, *left_out)
    dropped = {name.strip().lower() for name in unstored}
    types = [value for name, value in fields if name == "content-type"]
    kind = types[0] if len(types) == 1 and _TYPE.fullmatch(types[0]) else None
    if kind is not None:
        dropped.add("content-type")
    lines = [f"{name}: {value}\n" for name, value in fields if name not in dropped]
    if not all(map(_LINE.fullmatch, lines)):
        # No server sends this response. In a replay, a line break would begin another field.
        return mark(reply.status, "body-broken")
    text = "".join(lines)
    if len(text.encode()) > FIELDS_BYTES:
        return mark(reply.status, "fields-too-large")
    if host is not None:
        text += f"{_HOST}: {host}\n"
    return Payload(reply.body, kind, {**_form(reply.status), "fields": text})


def media_type(text: str) -> str:
    """The text, if a header field can hold it. Raises ValueError if not."""
    if not _TYPE.fullmatch(text):
        raise ValueError("it is not a content type")
    return text


def mark(status: int, why: str) -> Payload:
    """The payload for a response that is not stored."""
    return Payload(attributes={**_form(status), "not-kept": why})


def _form(status: int) -> dict[str, str]:
    return {"http-response": "1", "status": str(int(status))}


def read(payload: Payload) -> Reply | int | None:
    """The response in a payload, or only its status if it was not kept. None if :func:`write` and
    :func:`mark` cannot have made the payload."""
    attributes = dict(payload.attributes)
    version, status = attributes.pop("http-response", ""), attributes.pop("status", "")
    if version != "1" or not re.fullmatch("[1-9][0-9][0-9]", status):
        return None
    if set(attributes) == {"not-kept"}:
        return int(status)
    if set(attributes) != {"fields"} or _LINE.sub("", attributes["fields"]):
        return None
    kind = [] if payload.type is None else [("content-type", payload.type)]
    fields = [it for it in _LINE.findall(attributes["fields"]) if it[0] not in _OF_THE_REQUEST]
    return Reply(int(status), kind + fields, payload.body)


def host_in(payload: Payload) -> str | None:
    """The host name of the request that has stored a response, if it had one."""
    return dict(_LINE.findall(payload.attributes.get("fields", ""))).get(_HOST)
