"""Tests of the default codec with the usual model libraries, and their usual options."""

from __future__ import annotations

import threading
from collections import deque
from dataclasses import InitVar, dataclass, field
from datetime import date, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, Final

import attrs
import pydantic
import pytest
from google.protobuf import descriptor_pb2
from pydantic import v1
from pydantic.alias_generators import to_camel

from tenure import Json, Payload
from tenure._internal.value.typed import needs_name


@attrs.frozen(kw_only=True)
class Private:
    _total: Decimal
    tags: frozenset[int] = attrs.Factory(frozenset)


@attrs.define(eq=False)
class Converted:
    day: date = attrs.field(converter=date.fromisoformat)  # type: ignore[misc]


@dataclass
class Cents:
    amount: int

    def __post_init__(self) -> None:
        self.amount *= 100


@dataclass
class Derived:
    password: InitVar[str]
    length: int = field(init=False)

    def __post_init__(self, password: str) -> None:
        self.length = len(password)


@dataclass
class Hidden:
    password: InitVar[str]

    def __post_init__(self, password: str) -> None:
        self.length = len(password)


@dataclass
class Job:
    took: Final[timedelta]
    files: deque[Path]
    host: IPv4Address | None
    lock: Any = field(default_factory=threading.Lock, init=False, compare=False, repr=False)
    unset: int = field(init=False, repr=False)


class Camel(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=to_camel, extra="forbid", strict=True)
    paid_on: date
    note: str = pydantic.Field("", exclude=True, repr=False)
    _lock: Any = pydantic.PrivateAttr(default_factory=threading.Lock)

    @pydantic.computed_field
    def year(self) -> int:
        return self.paid_on.year


class OneWay(pydantic.BaseModel):
    order_id: int = pydantic.Field(0, serialization_alias="orderId")
    city: str = pydantic.Field(validation_alias=pydantic.AliasPath("address", "city"))


class Base(pydantic.BaseModel):
    more: Any = None


class Child(Base):
    total: int


class Holder(pydantic.BaseModel):
    base: Base


@pydantic.dataclasses.dataclass
class Aliased:
    total: Decimal = pydantic.Field(alias="Total")


class Legacy(v1.BaseModel):
    day: date


@pytest.mark.parametrize(
    "value",
    [
        Private(total=Decimal("1.10"), tags=frozenset([1])),
        Converted("2024-05-01"),
        Cents(3),
        Derived("secret"),
        Job(timedelta(days=-2, microseconds=5), deque([Path("a/b")]), IPv4Address("127.0.0.1")),
        Camel.model_validate({"paidOn": date(2024, 5, 1), "note": "left out on purpose"}),
        OneWay.model_validate({"order_id": 42, "address": {"city": "Oslo"}}),
        Aliased(Total=Decimal("0.10")),
        Legacy(day=date(2024, 5, 1)),
        descriptor_pb2.UninterpretedOption(positive_int_value=2**63 + 1, string_value=b"\xff"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_model_is_replayed_as_it_was(value: object) -> None:
    kind = list.__class_getitem__(type(value))
    assert needs_name(kind)
    assert repr(Json(kind).decode(Json(kind).encode([value]))) == repr([value])


@pytest.mark.parametrize(
    "value", [Hidden("secret"), Holder(base=Child(total=1)), Base(more=Decimal(1))]
)
def test_a_model_that_would_lose_data_is_refused(value: object) -> None:
    with pytest.raises(TypeError):
        Json(type(value)).encode(value)


@pytest.mark.parametrize("kind", [Private, Converted, Cents, Derived])
def test_a_result_from_before_a_new_field_is_no_half_made_object(kind: type) -> None:
    with pytest.raises(TypeError):
        Json(kind).decode(Payload(b"{}"))
