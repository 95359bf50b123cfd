"""Writes HTTP/1.1 requests as bytes, and reads answers from bytes. It uses no sockets and never
waits.

``threads`` and ``tasks`` move the bytes between this module and their sockets. Bodies are read as a
whole and have a size limit. The standard library parses the heads.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from http.client import HTTPException, HTTPResponse
from io import BytesIO
from typing import IO, Any, cast

from tenure.trace import traceparent

HEAD_BYTES = 64 * 1024
"""Most bytes of an answer's head."""
BODY_BYTES = 16 * 1024 * 1024
"""Most bytes of an answer's body: 8 MiB of payloads in base64, and some reserve."""


class NotHttp(Exception):
    """The received bytes are not an HTTP answer, or are more than one answer may have."""


@dataclass(frozen=True)
class Response:
    """A complete answer. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    keeps: bool
    """Whether the connection can be used for another request."""


def request(
    method: str, host: str, path: str, body: bytes | None, credential: str | None = None
) -> bytes:
    """The bytes of a request."""
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: tenure-python\r\n"
    if credential is not None:
        head += f"Authorization: Bearer {credential}\r\n"
    if (parent := traceparent()) is not None:
        head += f"traceparent: {parent}\r\n"
    if body is None:
        return (head + "\r\n").encode("ascii")
    head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode("ascii") + body


class _Head:
    """Bytes that :class:`HTTPResponse` can read like a socket."""

    def __init__(self, head: bytes) -> None:
        self._head = head

    def makefile(self, *_: Any) -> IO[bytes]:
        return BytesIO(self._head)


@dataclass
class Reader:
    """Reads one answer from the bytes of a connection, as they arrive."""

    _bytes: bytearray = field(default_factory=bytearray)
    _head: HTTPResponse | None = None
    _body: bytearray = field(default_factory=bytearray)

    def feed(self, data: bytes) -> Response | None:
        """Adds received bytes. Empty ``data`` means the end of the stream. Returns the answer when
        it is complete."""
        self._bytes += data
        if self._head is None:
            end = self._bytes.find(b"\r\n\r\n")
            if end < 0:
                if not data or len(self._bytes) > HEAD_BYTES:
                    raise NotHttp("the connection ended before an answer")
                return None
            self._head = _parse_head(bytes(self._bytes[: end + 4]))
            del self._bytes[: end + 4]
        if self._head.chunked:
            ended = self._take_chunks()
        elif self._head.length is None:
            self._body += self._bytes
            self._bytes.clear()
            ended = not data
        else:
            ended = len(self._bytes) >= self._head.length
            if ended:
                self._body += self._bytes[: self._head.length]
                del self._bytes[: self._head.length]
        if max(len(self._bytes), len(self._body), self._head.length or 0) > BODY_BYTES:
            raise NotHttp(f"the answer is longer than {BODY_BYTES} bytes")
        if ended:
            headers = {name.lower(): value for name, value in self._head.getheaders()}
            keeps = not (self._head.will_close or self._bytes)
            return Response(self._head.status, headers, bytes(self._body), keeps)
        if not data:
            raise NotHttp("the connection ended within an answer")
        return None

    def _take_chunks(self) -> bool:
        """Moves complete chunks to the body. Returns True after the last chunk and its trailers."""
        while True:
            line_end = self._bytes.find(b"\r\n")
            if line_end < 0:
                if len(self._bytes) > HEAD_BYTES:
                    raise NotHttp("a chunk has no size")
                return False
            digits = bytes(self._bytes[:line_end]).split(b";")[0].strip()
            if not digits.isalnum() or len(digits) > 8:
                raise NotHttp("a chunk has no size")
            try:
                size = int(digits, 16)
            except ValueError:
                raise NotHttp("a chunk has no size") from None
            if size == 0:
                trailers_end = self._bytes.find(b"\r\n\r\n", line_end)
                if trailers_end < 0:
                    return False
                del self._bytes[: trailers_end + 4]
                return True
            start = line_end + 2
            if len(self._body) + size > BODY_BYTES:
                raise NotHttp(f"the answer is longer than {BODY_BYTES} bytes")
            if len(self._bytes) < start + size + 2:
                return False
            self._body += self._bytes[start : start + size]
            del self._bytes[: start + size + 2]


def _parse_head(head: bytes) -> HTTPResponse:
    parsed = HTTPResponse(cast("socket.socket", _Head(head)))
    try:
        parsed.begin()
    except (HTTPException, ValueError) as error:
        raise NotHttp("what arrived is no HTTP") from error
    return parsed
