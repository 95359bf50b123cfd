"""What the default codec knows of model libraries. It imports none that the program has not.

A *record* (a dataclass, or a class of attrs) is stored field by field. A *model* (of pydantic or
protobuf) has its own JSON.
"""

import dataclasses
import functools
import importlib
import json
from contextvars import ContextVar
from typing import Any, NamedTuple

from tenure._internal.value.annotations import signature

by_name: ContextVar[bool] = ContextVar("tenure_by_name", default=False)
"""Whether pydantic's fields go by their names, because their aliases work in one direction only."""


class Field(NamedTuple):
    """A field of a record."""

    name: str
    argument: str | None
    """The field's name in the constructor, if that takes it."""
    is_transient: bool
    """Whether neither the constructor nor equality looks at it, as with a lock or a cache."""
    kind: Any = Any
    """The field's type, if it has no annotation."""
    is_converted: bool = False


def is_record(kind: Any) -> bool:
    """Whether this class is stored field by field."""
    return hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__attrs_attrs__")


@functools.lru_cache(maxsize=256)
def fields(kind: Any) -> list[Field]:
    """The fields of a record's class."""
    if dataclasses.is_dataclass(kind):
        return [
            Field(one.name, one.name if one.init else None, not (one.init or one.compare))
            for one in dataclasses.fields(kind)
        ]
    return [
        Field(
            one.name,
            getattr(one, "alias", one.name.lstrip("_")) if one.init else None,
            not (one.init or one.eq),
            one.type or Any,
            one.converter is not None,
        )
        for one in kind.__attrs_attrs__
    ]


@functools.lru_cache(maxsize=256)
def takes_own_fields(kind: Any) -> bool:
    """Whether a constructor takes the values of its fields. With an ``InitVar``, a converter or an
    alias, it may want something else."""
    try:
        signature(kind).bind(**{one.argument: 0 for one in fields(kind) if one.argument})
    except TypeError, ValueError:
        return False
    return not any(one.is_converted for one in fields(kind))


def construct(kind: Any, values: dict[str, Any]) -> Any:
    """A record for these fields. The caller must set those that it does not have then."""
    given = [one for one in fields(kind) if one.name in values]
    try:
        return kind(**{one.argument: values[one.name] for one in given if one.argument})
    except Exception:
        if takes_own_fields(kind) or len(given) < len(fields(kind)):
            raise
    return object.__new__(kind)


def is_model(kind: Any) -> bool:
    """Whether this class has its own JSON."""
    return _is_pydantic(kind) or _is_pydantic_1(kind) or _is_message(kind)


def _is_pydantic(kind: Any) -> bool:
    return hasattr(kind, "model_validate_json")


def _is_pydantic_1(kind: Any) -> bool:
    return hasattr(kind, "parse_raw") and hasattr(kind, "__config__")


def _is_message(kind: Any) -> bool:
    return hasattr(kind, "DESCRIPTOR") and hasattr(kind, "SerializeToString")


def dump(model: Any) -> Any:
    """The plain form of a model."""
    if _is_pydantic(type(model)):
        return json.loads(model.model_dump_json(by_alias=not by_name.get(), round_trip=True))
    if _is_pydantic_1(type(model)):
        return json.loads(model.json(by_alias=True))
    return importlib.import_module("google.protobuf.json_format").MessageToDict(model)


def load(kind: Any, data: Any) -> Any:
    """The model with this plain form."""
    if _is_pydantic(kind):
        names = {"by_alias": False, "by_name": True} if by_name.get() else {}
        return kind.model_validate_json(json.dumps(data), **names)
    if _is_pydantic_1(kind):
        return kind.parse_obj(data)
    formats = importlib.import_module("google.protobuf.json_format")
    try:
        return formats.ParseDict(data, kind(), ignore_unknown_fields=True)
    except formats.ParseError as error:
        raise ValueError(str(error)) from error


def state(value: Any) -> dict[str, Any] | None:
    """What a replay of a record or of pydantic's model must have. None for other values."""
    kind: Any = type(value)
    if _is_pydantic(kind):
        names = [name for name, field in kind.model_fields.items() if not field.exclude]
        return {**{name: getattr(value, name, None) for name in names}, **(value.model_extra or {})}
    if not is_record(kind):
        return None
    names = [one.name for one in fields(kind)]
    if not takes_own_fields(kind):
        # Its constructor may not run again, and then sets no other attributes.
        names += [name for name in getattr(value, "__dict__", ()) if not hasattr(kind, name)]
    return {name: getattr(value, name) for name in names if hasattr(value, name)}
