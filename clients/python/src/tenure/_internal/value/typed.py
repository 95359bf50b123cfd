"""Converts values of named types to plain JSON values, and back."""

import base64
import collections.abc
import contextlib
import enum
import functools
import inspect
import ipaddress
import json
import re
import sys
import types
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from typing import Any, Literal, Union, cast, get_args, get_origin
from uuid import UUID

from tenure._internal.value import models
from tenure._internal.value.annotations import return_annotation

_NONE = type(None)
ATOMS = frozenset([str, int, float, bool, _NONE])
"""The exact types that are their own plain form."""
_LISTS = (
    list,
    collections.abc.Sequence,
    collections.abc.MutableSequence,
    collections.abc.Collection,
    collections.abc.Iterable,
)
_SEQUENCES = (list, tuple, collections.deque)
_SETS = (set, frozenset, collections.abc.Set)
_TEXTS = (
    PurePath,
    Fraction,
    ipaddress.IPv4Address,
    ipaddress.IPv6Address,
    ipaddress.IPv4Network,
    ipaddress.IPv6Network,
)
"""Classes whose constructors read their own texts."""
_NAMED = (
    *_SETS,
    *_TEXTS,
    timedelta,
    collections.deque,
    frozendict,
    tuple,
    enum.Enum,
    Decimal,
    UUID,
    date,
    time,
    bytes,
    bytearray,
)
_DICTS = (
    dict,
    collections.abc.Mapping,
    collections.abc.MutableMapping,
    collections.OrderedDict,
    collections.defaultdict,
)


def return_type(action: Callable[..., Any]) -> Any:
    """The type that a function's return annotation names, or Any if it cannot be resolved."""
    try:
        # The annotations of the arguments may name what only a type checker imports.
        alone = types.SimpleNamespace(__annotations__={"return": return_annotation(action)})
        function: Any = inspect.unwrap(action)
        cells = zip(function.__code__.co_freevars, function.__closure__ or ())
        named = {name: cell.cell_contents for name, cell in cells if name in str(alone)}
        kind = typing.get_type_hints(alone, function.__globals__, named)["return"]
    except Exception:  # noqa: BLE001 - an annotation is any expression
        return Any
    is_awaited = get_origin(kind) in (collections.abc.Awaitable, collections.abc.Coroutine)
    return get_args(kind)[-1] if is_awaited and get_args(kind) else kind


def item_type(kind: Any) -> Any:
    """The type of the items of a list, which may be optional."""
    if get_origin(kind) is Union:
        kind = next(one for one in get_args(kind) if one is not _NONE)
    return next(iter(get_args(kind)), Any)


def needs_name(kind: Any, seen: tuple[Any, ...] = ()) -> bool:
    """Whether a type has values that only its name brings back from JSON."""
    origin: Any = get_origin(kind) or kind
    inner = get_args(kind)
    if kind in seen or origin is Literal:
        return origin is Literal and any(isinstance(one, (enum.Enum, bytes)) for one in inner)
    if hasattr(origin, "__supertype__") or type(origin).__name__ == "TypeAliasType":
        inner += (getattr(origin, "__supertype__", None) or origin.__value__,)
    elif isinstance(origin, type):
        if issubclass(origin, _NAMED) or models.is_record(origin) or models.is_model(origin):
            return True
        if hasattr(origin, "__total__"):
            with contextlib.suppress(NameError):
                inner += tuple(_hints(cast("Any", origin)).values())
    return any(needs_name(one, (*seen, kind)) for one in inner)


def dump(value: Any) -> Any:
    """The plain form of a value. What has none stays as it is, for the encoder to refuse."""
    kind: Any = type(value)
    if kind in ATOMS:
        return value
    if kind is list:
        return [item if type(item) in ATOMS else dump(item) for item in value]
    if _is_only_record(kind):
        return _dump_record(value)
    if isinstance(value, enum.Enum):
        return dump(value.value)
    if isinstance(value, (str, int, float)):
        return value
    if isinstance(value, (list, tuple, set, frozenset, collections.deque)):
        return [dump(item) for item in value]
    if isinstance(value, (dict, frozendict)):
        return {dump(key): dump(item) for key, item in value.items()}
    if isinstance(value, (Decimal, UUID, *_TEXTS)):
        return str(value)
    if isinstance(value, timedelta):
        whole, part = divmod(abs(value), timedelta(seconds=1))
        return f"{'-' if value.days < 0 else ''}PT{whole}.{part.microseconds:06}S"
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if models.is_model(type(value)):
        return models.dump(value)
    return _dump_record(value) if models.is_record(type(value)) else value


def _dump_record(value: Any) -> dict[str, Any]:
    names = [one.name for one in models.fields(value.__class__) if hasattr(value, one.name)]
    left_out = _left_out(value)
    return {name: dump(getattr(value, name)) for name in names if name not in left_out}


@functools.lru_cache(maxsize=256)
def _is_only_record(kind: type) -> bool:
    """Whether no other rule applies to a record's class, so that rows need not try them all."""
    others = (str, int, float, list, dict, *_NAMED)
    return models.is_record(kind) and not issubclass(kind, others) and not models.is_model(kind)


def _left_out(record: Any) -> set[str]:
    """The transient fields that have no plain form. The constructor makes them anew."""
    names = set()
    for field in models.fields(record.__class__):
        if field.is_transient:
            try:
                json.dumps(dump(getattr(record, field.name, None)))
            except TypeError:
                names.add(field.name)
    return names


def load(kind: Any, data: Any) -> Any:
    """The value of a type in its plain form. Raises an exception if ``data`` is not one."""
    if kind is Any or (type(data) is kind and kind in ATOMS):
        return data
    if type(kind) is type and _is_only_record(kind):
        return _record(kind, _unbound_hints(kind), _of(dict, data))
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if origin is list and arguments:
        return [load(arguments[0], item) for item in _of(list, data)]
    if (origin in (typing.Annotated, typing.Final) and arguments) or hasattr(kind, "__supertype__"):
        return load(arguments[0] if arguments else kind.__supertype__, data)
    if type(origin).__name__ == "TypeAliasType":
        return load(_bound(origin.__value__, origin.__type_params__, arguments), data)
    if kind in (object, typing.Final) or isinstance(kind, typing.TypeVar):
        return data
    if origin is Union or origin is Literal:
        return _one_of(origin, arguments, data)
    if origin in (*_LISTS, *_SETS):
        items = [load(arguments[0] if arguments else Any, item) for item in _of(list, data)]
        return items if origin in _LISTS else (frozenset if origin is frozenset else set)(items)
    if origin is collections.deque:
        return origin(load(arguments[0] if arguments else Any, item) for item in _of(list, data))
    if origin is tuple:
        is_open = not arguments or arguments[-1] is ...
        kinds = (arguments[:1] or (Any,)) * len(data) if is_open else arguments
        return tuple(_each(kinds, data))
    if origin is frozendict:
        return frozendict(load(types.GenericAlias(dict, arguments), data))
    if origin in _DICTS:
        keys, values = arguments or (Any, Any)
        return {_key(keys, key): load(values, item) for key, item in _of(dict, data).items()}
    return _instance(_NONE if kind is None else origin, arguments, data)


def _instance(kind: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    if kind is float and type(data) is int and float(data) == data:
        return float(data)
    if kind in (_NONE, str, int, float, bool):
        return _of(kind, data)
    if kind is Decimal:
        return Decimal(data if type(data) is int else _of(str, data))
    if kind is UUID:
        return UUID(_of(str, data))
    if kind in (datetime, date, time):
        return kind.fromisoformat(_iso(_of(str, data)))
    if kind in (bytes, bytearray):
        return kind(base64.b64decode(_of(str, data), validate=True))
    if isinstance(kind, enum.EnumType):
        return kind(data)
    if kind is timedelta:
        return _duration(_of(str, data))
    if issubclass(kind, _TEXTS):
        return cast("Any", kind)(_of(str, data))
    if models.is_model(kind):
        return models.load(kind, data)
    parameters = getattr(kind, "__parameters__", ())
    hints = {name: _bound(one, parameters, arguments) for name, one in _hints(kind).items()}
    if models.is_record(kind):
        return _record(kind, hints, _of(dict, data))
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return kind(*_each([hints.get(name, Any) for name in kind._fields], data))
    if issubclass(kind, dict) and hasattr(kind, "__total__"):
        return {key: load(hints.get(key, Any), item) for key, item in _of(dict, data).items()}
    if type(data) in kind.__mro__:
        # Such as an OrderedDict, which equals its dict.
        return data
    raise TypeError(f"{kind.__name__} has no form in JSON: give a codec")


def _record(kind: Any, hints: dict[str, Any], data: dict[str, Any]) -> Any:
    stored = [one for one in models.fields(kind) if one.name in data]
    values = {one.name: load(hints.get(one.name, one.kind), data[one.name]) for one in stored}
    record = models.construct(kind, values)
    for field in stored:
        value, made = values[field.name], getattr(record, field.name, ...)
        # A converter or __post_init__ may have changed a value for the second time.
        if field.argument is None or not (made is value or _has_form(made, data[field.name])):
            object.__setattr__(record, field.name, value)
    return record


def _has_form(value: Any, data: Any) -> bool:
    """Whether ``data`` is the plain form of a value."""
    try:
        plain = json.loads(json.dumps(dump(value)))
    except TypeError, ValueError:
        return False
    if isinstance(value, (set, frozenset)) and isinstance(data, list):
        return sorted(plain, key=repr) == sorted(data, key=repr)
    return same(plain, data)


def _duration(text: str) -> timedelta:
    found = re.fullmatch(r"(-?)PT([0-9]+)(?:\.([0-9]{1,6}))?S", text)
    if found is None:
        raise ValueError("a duration must be in seconds of ISO 8601, such as PT1.5S")
    length = timedelta(seconds=int(found[2]), microseconds=int(f"{found[3] or '':0<6}"))
    return -length if found[1] else length


def _one_of(origin: Any, choices: tuple[Any, ...], data: Any) -> Any:
    is_optional = origin is not Literal and choices[1:] == (_NONE,)
    if is_optional and data is None and type(choices[0]) is type:
        return None
    fitting = []
    for choice in choices:
        try:
            value = choice if origin is Literal else load(choice, data)
        except TypeError, ValueError, ArithmeticError:
            continue
        if is_optional and data is not None:
            return value
        # A record with fewer fields may fit, too.
        if same(dump(value), data):
            return value
        fitting += [] if origin is Literal else [value]
    if not fitting:
        raise TypeError(f"a value of type {type(data).__name__} is none of {choices}")
    return fitting[0]


def _each(kinds: typing.Sequence[Any], data: Any) -> list[Any]:
    if len(_of(list, data)) != len(kinds):
        raise TypeError(f"{len(kinds)} items were expected, not {len(data)}")
    return list(map(load, kinds, data))


def _key(kind: Any, text: str) -> Any:
    try:
        return load(kind, text)
    except TypeError, ValueError:
        return load(kind, json.loads(text))


def _of(kind: type, data: Any) -> Any:
    if type(data) is not kind:
        raise TypeError(f"{kind.__name__} was expected, not {type(data).__name__}")
    return data


def _iso(text: str) -> str:
    """RFC 3339 for ``fromisoformat``, which would drop nanoseconds and refuse a small z."""

    def microseconds(fraction: re.Match[str]) -> str:
        if fraction[1][6:].strip("0"):
            raise ValueError("a time is more exact than a microsecond")
        return f".{fraction[1][:6]:0<6}"

    return re.sub("[Zz]$", "+00:00", re.sub(r"\.([0-9]+)", microseconds, text))


@functools.lru_cache(maxsize=256)
def _hints(kind: Any) -> dict[str, Any]:
    names = {**vars(sys.modules[kind.__module__]), kind.__name__: kind}
    return typing.get_type_hints(kind, localns=names)


@functools.lru_cache(maxsize=256)
def _unbound_hints(kind: Any) -> dict[str, Any]:
    return {name: _bound(one, (), ()) for name, one in _hints(kind).items()}


def _bound(kind: Any, parameters: tuple[Any, ...], arguments: tuple[Any, ...]) -> Any:
    """A type with the arguments of its generic class in place of the parameters."""
    given = dict(zip(parameters, arguments))
    if isinstance(kind, typing.TypeVar):
        return given.get(kind, Any)
    open_ones = getattr(kind, "__parameters__", ()) if get_origin(kind) else ()
    return kind[tuple(given.get(one, Any) for one in open_ones)] if open_ones else kind


def same(one: Any, other: Any) -> bool:
    """Whether a replay of ``one`` may be ``other``."""
    if one is other or (type(one) is type(other) and isinstance(one, (str, int, float))):
        return one is other or bool(one == other)
    kind: Any = type(one)
    if kind is list:
        return isinstance(other, list) and len(one) == len(other) and all(map(same, one, other))
    if not _is_only_record(kind) and models.is_model(kind) and one == other:
        return True
    if (state := models.state(one)) is not None:
        replayed = models.state(other) or {}
        for name in _left_out(one) if models.is_record(type(one)) else ():
            state[name] = replayed.get(name)
        return type(one) is type(other) and same(state, replayed)
    if isinstance(one, (list, tuple)):
        is_alike = isinstance(other, list if isinstance(one, list) else tuple)
        return is_alike and len(one) == len(other) and all(map(same, one, other))
    if isinstance(one, dict):
        is_alike = isinstance(other, dict) and one.keys() == other.keys()
        return is_alike and all(same(item, other[key]) for key, item in one.items())
    if isinstance(one, datetime):
        # In the hour that a zone repeats, a time never equals one of another zone.
        return isinstance(other, datetime) and one.isoformat() == other.isoformat()
    return bool(one == other) and isinstance(one, bool) == isinstance(other, bool)


def same_data(one: Any, other: Any) -> bool:
    """Whether ``other`` has all the data of ``one``, even if some of it has another type.

    Comparing their JSON is not enough: a secret or a subclass loses data in the first encoding.
    """
    if same(one, other):
        return True
    if (replayed := models.state(other)) is not None:
        state = models.state(one) or {}
        for name in _left_out(one) if models.is_record(type(one)) else ():
            state[name] = replayed.get(name)
        return state.keys() == replayed.keys() and all(
            same_data(item, replayed[name]) for name, item in state.items()
        )
    if isinstance(one, dict) and isinstance(other, dict):
        return same_data(list(one.values()), list(other.values()))
    if isinstance(one, _SEQUENCES) and isinstance(other, _SEQUENCES):
        return len(one) == len(other) and all(map(same_data, one, other))
    if type(one) is type(other):
        has_equality = cast("Any", type(one)).__eq__ is not object.__eq__
        return not has_equality and same_data(_attributes(one), _attributes(other))
    try:
        data = json.loads(json.dumps(dump(other)))
        if not models.is_model(type(one)) and _has_form(one, data):
            return True
        restored = load(type(one), data)
    except Exception:  # noqa: BLE001 - the checks of a class may raise anything
        return False
    return type(restored) is type(one) and same_data(one, restored)


def _attributes(value: object) -> dict[str, Any]:
    return dict(sorted(getattr(value, "__dict__", {}).items()))
