"""Finds objects in the variables of the running functions."""

import inspect
import itertools
from collections.abc import Iterator
from types import ModuleType

_DEPTH = 4
"""Enough for ``service.repository.session``, also if that wraps another session."""
_OBJECTS_MAX = 1000
_NOT_SEARCHED = (type, ModuleType, str, bytes, int, float, type(None), list, tuple, dict)
_LIBRARIES = frozenset(["tenure", "anyio", "asyncio", "contextlib", "fastapi", "starlette"])


def reachable(kinds: tuple[type, ...]) -> Iterator[object]:
    """The instances of these classes that a caller has in a variable, or in an attribute of one.
    Collections are not searched, because they may have the objects of other requests."""
    level: Iterator[object] = _variables()
    seen: set[int] = set()
    for _ in range(_DEPTH):
        parents = []
        for value in itertools.islice(level, _OBJECTS_MAX):
            # isinstance would evaluate a lazy proxy.
            kind = type(value)
            if issubclass(kind, kinds):
                yield value
            elif not issubclass(kind, _NOT_SEARCHED) and id(value) not in seen:
                seen.add(id(value))
                parents.append(value)
        level = itertools.chain.from_iterable(map(_attributes, parents))


def _variables() -> Iterator[object]:
    frame = inspect.currentframe()
    while frame is not None:
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in _LIBRARIES:
            yield from list(frame.f_locals.values())
        frame = frame.f_back


def _attributes(value: object) -> list[object]:
    try:
        return list(object.__getattribute__(value, "__dict__").values())
    except Exception:  # noqa: BLE001 - a proxy without a target may raise anything
        return []
