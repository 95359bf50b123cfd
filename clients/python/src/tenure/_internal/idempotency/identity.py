"""The fingerprint of a request. What it gives must never change. Otherwise a retry after an upgrade
would look like another request."""

import hashlib
from collections.abc import Callable, Iterable
from typing import NamedTuple


class Identity(NamedTuple):
    """What makes a retry the same request."""

    fingerprint: str
    raw: str
    """The hash of the bytes. The record of a service that knew no other may hold it."""
    is_multipart: bool
    respelled: Callable[[], Identity] | None = None
    """The identity with the path's trailing slash added or removed, as a router's redirect does."""

    def matches_respelled(self, stored: str | None) -> bool:
        return self.respelled is not None and stored in self.respelled()[:2]

    def matches(self, stored: str) -> bool:
        """Whether this request may have been stored with this fingerprint."""
        return stored in (self.fingerprint, self.raw) or self.matches_respelled(stored)


def fingerprint_of(method: str, target: bytes, body: bytes, *more: bytes) -> str:
    """Returns the hex SHA-256 of an HTTP request, by which the middleware detects a key that is
    reused for a different request. ``target`` is the path with its query, and ``more`` are further
    bytes to include in the hash."""
    return hashlib.sha256(_framed([method.encode(), target, body, *more])).hexdigest()


def identity_of(method: str, target: bytes, content_type: str | None, body: bytes) -> Identity:
    """The identity of a request. The boundary of a multipart body is no part of it, because a
    client draws a new one for each try."""
    identity = _exactly(method, target, content_type, body)
    path, mark, query = target.partition(b"?")
    other = path[:-1] if path.endswith(b"/") else path + b"/"
    if not other:
        return identity
    return identity._replace(
        respelled=lambda: _exactly(method, other + mark + query, content_type, body)
    )


def _exactly(method: str, target: bytes, content_type: str | None, body: bytes) -> Identity:
    raw, boundary = fingerprint_of(method, target, body), _boundary(content_type or "")
    if not boundary:
        return Identity(raw, raw, is_multipart=False)
    pieces = _framed(body.split(b"--" + boundary.encode("latin-1")))
    return Identity(fingerprint_of(method, target, pieces, b"multipart"), raw, is_multipart=True)


def _framed(parts: Iterable[bytes]) -> bytes:
    # Each part follows its length, so that different parts never give the same bytes.
    return b"".join(len(part).to_bytes(8, "big") + part for part in parts)


def _boundary(content_type: str) -> str:
    kind, *parameters = (part.strip(" \t") for part in content_type.split(";"))
    given = (one[9:] for one in parameters if one[:9].lower() == "boundary=")
    value = next(given, "") if kind.lower().startswith("multipart/") else ""
    return value[1:-1] if len(value) > 1 and value[0] == value[-1] == '"' else value
