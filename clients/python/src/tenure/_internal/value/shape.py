"""What JSON forgets of an untyped value: tuples, non-string keys, and scalars such as a UUID.

A *shape* says this, in an attribute of the payload. The body stays ordinary JSON for other readers.
It is 0 if there is nothing to say. Otherwise it is ``[kind, *shapes of the items]``, with a single
shape if all items have the same. The kind is "l" (list), "t" (tuple), or for a dict a letter for
each key, or one for all: "s" (text) or "j" (the JSON of a number, a bool or None). The shape of
a scalar is ``[name of its class]``.
"""

import enum
import itertools
import json
from collections.abc import Iterable, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from tenure._internal.value import models, typed

NAME_THE_TYPE = "name the result's type in the action's return annotation, or with returns="
_SCALARS = (UUID, Decimal, datetime, date, time, timedelta, bytes)
_BY_NAME = {kind.__name__: kind for kind in _SCALARS}
_flat = itertools.chain.from_iterable
_PLAIN_DEPTH = 64
"""A deeper value takes the walk, which fails where a decoder might."""


def _refusal(kind: type) -> TypeError:
    needs_name = issubclass(kind, (enum.Enum, tuple)) or models.is_record(kind)
    advice = f": {NAME_THE_TYPE}" if needs_name or models.is_model(kind) else ""
    return TypeError(f"Object of type {kind.__name__} is not JSON serializable{advice}")


def _scalar(value: object) -> Any:
    # A subclass may have more state than its text.
    if type(value) not in _SCALARS:
        raise _refusal(type(value))
    return typed.dump(value)


to_json = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_scalar
).encode


def shape_of(value: Any) -> Any:
    """The shape of a value that is JSON. Raises ValueError if two keys of a dict become one."""
    return 0 if is_plain(value) else walk(value)


def is_plain(value: object) -> bool:
    """Whether a value has only the exact types of JSON. It looks at a whole level at a time, which
    is six times faster than a call for each list and dict."""
    level: Iterable[Any] = (value,)
    for _ in range(_PLAIN_DEPTH):
        lists, dicts = [], []
        for item in level:
            if (kind := type(item)) in typed.ATOMS:
                continue
            if kind is dict:
                dicts.append(item)
            elif kind is list:
                lists.append(item)
            else:
                return False
        if not (lists or dicts):
            return True
        if set(map(type, _flat(dicts))) - {str}:
            return False
        level = itertools.chain(_flat(lists), _flat(map(dict.values, dicts)))
    return False


def walk(value: Any) -> Any:
    """As :func:`shape_of`, for any value."""
    if (exact := type(value)) in _SCALARS:
        return [exact.__name__]
    # The encoder takes these for their base classes, so only a duplicate would fail.
    if isinstance(value, enum.Enum) or (isinstance(value, tuple) and hasattr(value, "_fields")):
        raise _refusal(type(value))
    if not isinstance(value, (list, tuple, dict, frozendict)):
        return [type(value).__name__] if isinstance(value, _SCALARS) else 0
    kind = "l" if isinstance(value, list) else "t"
    if isinstance(value, (dict, frozendict)):
        kind = (
            "".join(_shortened(["s" if type(key) is str else _kind(key) for key in value])) or "s"
        )
        if len(kind) > 1 and len(json.loads(json.dumps(dict.fromkeys(value)))) < len(value):
            raise ValueError("two keys of a dict are the same in JSON")
        value = value.values()
    items = _shortened([0 if type(item) in typed.ATOMS else walk(item) for item in value])
    return 0 if kind in ("l", "s") and not any(items) else [kind, *items]


def _kind(key: object) -> str:
    if isinstance(key, enum.Enum):
        raise _refusal(type(key))
    return "s" if isinstance(key, str) else "j"


def restore(value: Any, shape: Any) -> Any:
    """The value that had this JSON and this shape."""
    if not shape:
        return value
    kind, *shapes = shape
    if kind in _BY_NAME:
        return typed.load(_BY_NAME[kind], value)
    if kind in ("l", "t"):
        items = list(map(restore, value, _widened(shapes)))
        return items if kind == "l" else tuple(items)
    keys = (key if how == "s" else json.loads(key) for key, how in zip(value, _widened(kind)))
    return dict(zip(keys, map(restore, value.values(), _widened(shapes))))


def _shortened(items: list[Any]) -> list[Any]:
    return items[:1] if items and items.count(items[0]) == len(items) else items


def _widened(items: Sequence[Any]) -> Iterable[Any]:
    return itertools.repeat(items[0]) if len(items) == 1 else items
