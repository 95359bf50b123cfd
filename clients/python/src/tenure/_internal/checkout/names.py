"""Keeps two checkouts from sharing a name, because the job would take the other's payments."""

import functools
from typing import Any

from tenure.errors import InvalidArgument

_definitions: dict[str, object] = {}


def claim(name: str, *functions: object) -> None:
    """An application factory, or a module that is imported again, repeats the same definition."""
    definition = [_origin(function) for function in functions]
    if _definitions.setdefault(name, definition) != definition:
        raise InvalidArgument(f"two checkouts have the name {name!r}: give each its own", "name")


def _origin(function: Any) -> object:
    if isinstance(function, functools.partial):
        return [_origin(part) for part in (function.func, *function.args)]
    line = getattr(getattr(function, "__code__", None), "co_firstlineno", None)
    owner = type(getattr(function, "__self__", function)).__qualname__
    return getattr(function, "__module__", None), owner, line
