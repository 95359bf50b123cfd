"""Lets a framework inside a middleware report what its response does not show.

The reports travel through a request's WSGI environ or ASGI scope. Unlike a context variable, that
reaches every thread, and does not leak into requests that a handler makes itself.
"""

import itertools
import weakref
from collections.abc import Mapping, MutableMapping
from typing import Any

from tenure._internal.lease.ending import chain_of
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.obstacles import is_obstacle

_LISTENERS = "tenure.listeners"
_numbers = itertools.count()
_holdings: weakref.WeakValueDictionary[str, Holding] = weakref.WeakValueDictionary()
"""A request has only their names, because a view may copy or serialize its environ or scope."""


def listen(head: MutableMapping[str, Any], holding: Holding) -> None:
    name = str(next(_numbers))
    _holdings[name] = holding
    head[_LISTENERS] = f"{head.get(_LISTENERS, '')} {name}".lstrip()


def listeners(head: Mapping[str, Any]) -> list[Holding]:
    """The leases of a request, one for each middleware around the framework."""
    found = map(_holdings.get, head.get(_LISTENERS, "").split())
    return [holding for holding in found if holding is not None]


def is_failure(error: BaseException) -> bool:
    """An exception with a status below 400 is a way to respond, as with a redirect."""
    return getattr(error, "status_code", None) not in range(200, 400)


def note_error(holding: Holding, error: BaseException) -> None:
    """Notes the exception from which the framework makes its response."""
    holding.note_error(
        has_raised=is_failure(error), is_obstacle=any(map(is_obstacle, chain_of(error)))
    )


def report_error(head: Mapping[str, Any], error: BaseException) -> None:
    for holding in listeners(head):
        note_error(holding, error)
