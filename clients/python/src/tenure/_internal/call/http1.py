"""Writes HTTP/1.1 requests as bytes, and reads answers from bytes. It uses no sockets and never
waits.

``threads`` and ``tasks`` move the bytes between this module and their sockets. Bodies are read as a
whole and have a size limit.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from tenure._internal.call import large_payload

HEAD_BYTES = 64 * 1024
"""Most bytes of an answer's head."""
BODY_BYTES = 16 * 1024 * 1024
"""Most bytes of an answer's body: 8 MiB of payloads in base64, and some reserve."""


class NotHttp(Exception):
    """The received bytes are not an HTTP answer, or are more than one answer may have."""


@dataclass
class Response:
    """A complete answer. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    keeps: bool
    """Whether the connection can be used for another request."""
    parsed: dict[str, Any] | None = field(default=None, compare=False)

    def document(self) -> dict[str, Any]:
        """The JSON object in the body. It is empty if there is none."""
        if self.parsed is None:
            try:
                value = large_payload.loads(self.body)
            except ValueError, RecursionError:
                value = None
            self.parsed = value if isinstance(value, dict) else {}
        return self.parsed


def request(
    method: str,
    host: str,
    path: str,
    body: bytes | None,
    credential: str | None = None,
    trace: str | None = None,
) -> bytes:
    """The bytes of a request."""
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: tenure-python\r\n"
    if credential is not None:
        head += f"Authorization: Bearer {credential}\r\n"
    if trace is not None:
        head += f"traceparent: {trace}\r\n"
    if body is None:
        return (head + "\r\n").encode("ascii")
    head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode("ascii") + body


_STATUS = re.compile(r"HTTP/1\.([01]) ([1-9][0-9][0-9])(?: |$)")


class _Head:
    """The head of an answer. Parsing it with ``http.client`` would cost more than a whole call."""

    def __init__(self, head: bytes) -> None:
        first, *lines = head.decode("latin-1").split("\r\n")
        status = _STATUS.match(first)
        if status is None:
            raise NotHttp("invalid HTTP response")
        self.status = int(status[2])
        headers: dict[str, str] = {}
        self.headers = headers
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        has_body = self.status >= 200 and self.status not in (204, 304)
        self.chunked = has_body and "chunked" in headers.get("transfer-encoding", "").lower()
        length = headers.get("content-length", "") if has_body else "0"
        is_sized = not self.chunked and length.isascii() and length.isdigit() and len(length) < 19
        self.length = int(length) if is_sized else None
        connection = headers.get("connection", "").lower()
        stays = "keep-alive" in connection if status[1] == "0" else "close" not in connection
        # A 413 may come before the request has been written to its end.
        self.keeps = stays and (self.chunked or is_sized) and self.status != 413


class Reader:
    """Reads one answer from the bytes of a connection, as they arrive."""

    def __init__(self) -> None:
        self._bytes = bytearray()
        self._head: _Head | None = None
        self._body = bytearray()

    def feed(self, data: bytes) -> Response | None:
        """Adds received bytes. Empty ``data`` means the end of the stream. Returns the answer when
        it is complete."""
        self._bytes += data
        # An interim answer (1xx) is followed by the real one.
        while self._head is None or self._head.status < 200:
            end = self._bytes.find(b"\r\n\r\n")
            if end < 0:
                if not data or len(self._bytes) > HEAD_BYTES:
                    raise NotHttp("the connection ended before a response")
                return None
            self._head = _Head(bytes(self._bytes[:end]))
            del self._bytes[: end + 4]
        head = self._head
        if head.chunked:
            ended = self._take_chunks()
        elif head.length is None:
            self._body += self._bytes
            self._bytes.clear()
            ended = not data
        else:
            ended = len(self._bytes) >= head.length
            if ended:
                self._body, self._bytes = self._bytes, self._bytes[head.length :]
                del self._body[head.length :]
        if max(len(self._bytes), len(self._body), head.length or 0) > BODY_BYTES:
            raise NotHttp(f"the response is longer than {BODY_BYTES} bytes")
        if ended:
            keeps = head.keeps and not self._bytes
            return Response(head.status, head.headers, bytes(self._body), keeps)
        if not data:
            raise NotHttp("the connection ended during a response")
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
                raise NotHttp(f"the response is longer than {BODY_BYTES} bytes")
            if len(self._bytes) < start + size + 2:
                return False
            self._body += self._bytes[start : start + size]
            del self._bytes[: start + size + 2]
