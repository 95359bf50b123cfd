"""What the headers of a request say about its sender, apart from its key and its principal."""

import re
from collections.abc import Callable
from typing import NamedTuple

HOST_CHARACTERS = 200
"""A longer name is cut, so that its line fits beside the largest stored header fields."""
TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")

Header = Callable[[str], str | None]
"""Returns the value of a request's header, by its name in lower case."""


class Caller(NamedTuple):
    """Who acquires a record, and what decides whether and how it gets a stored response."""

    accept_encoding: str | None
    host: str | None
    checks_host: bool
    holder: str
    """The name under which it holds its record."""


def host_of(header: Header) -> str | None:
    """The site that a request is for. An address may be that of any instance, so it names none."""
    given = (header("x-forwarded-host") or "").partition(",")[0].strip() or header("host") or ""
    name = re.sub(r":[0-9]*\Z", "", given.strip().lower()).removesuffix(".")
    is_name = re.fullmatch("[a-z0-9._-]+", name) and not re.fullmatch("[0-9.]+|localhost", name)
    return name[:HOST_CHARACTERS] if is_name else None


def challenge(authorization: str) -> str:
    """The ``WWW-Authenticate`` for these credentials. A bare API key must not be echoed."""
    scheme, space, _ = authorization.partition(" ")
    return scheme if space and TOKEN.fullmatch(scheme) else "Bearer"
