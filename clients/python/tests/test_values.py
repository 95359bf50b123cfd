"""Tests of the default codec: a replay equals its result, or the result is refused."""

from __future__ import annotations

import enum
import hashlib
import json
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Generic, Literal, NamedTuple, TypedDict, TypeVar
from uuid import UUID

import pydantic
import pytest

from scripted import Node
from tenure import (
    InvalidArgument,
    Json,
    Payload,
    ResultNotSerializable,
    fingerprint,
    portable_fingerprint,
)
from tenure.codec import annotated

T = TypeVar("T")
ID = UUID(int=7)


class Colour(enum.Enum):
    RED = 1


class Point(NamedTuple):
    x: int
    at: date


class Line(TypedDict):
    price: Decimal


class Named(TypedDict):
    name: str


class Model(pydantic.BaseModel):
    total: Decimal = pydantic.Field(alias="Total")


class Secret(pydantic.BaseModel):
    word: pydantic.SecretStr


@dataclass
class Small:
    id: UUID


@dataclass
class Large(Small):
    parent: Large | None = None
    size: int = field(default=3, init=False)


@dataclass(frozen=True)
class Box(Generic[T]):  # noqa: UP046 - both forms are tested
    items: list[T]


@dataclass(frozen=True)
class Crate[Item]:
    items: list[Item]


type Crates[Item] = list[Crate[Item]]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Any, (1, [(), {2: (3,), "a": None, None: 1.5}])),
        (Any, [(n, str(n)) for n in range(10_000)]),
        (Any, {2.5: [], True: {}}),
        (Any, 10**40),
        (Large, Large(ID, Large(ID))),
        (Small | Large, Large(ID)),
        (Box[bytes], Box([b"\xff"])),
        (Crates[bytes], [Crate([b"\xff"])]),
        (dict[UUID, set[Colour]], {ID: {Colour.RED}}),
        (dict[int, tuple[Decimal, ...]], {1: (Decimal("1.10"),)}),
        (frozendict[UUID, Small], frozendict({ID: Small(ID)})),
        (frozendict, frozendict(a=1)),
        (Point, Point(1, date(2024, 5, 1))),
        (list[Line], [{"price": Decimal("1E+30")}]),
        (Model | None, Model(Total=Decimal("0.10"))),
        (tuple[time, datetime], (time(1, 2), datetime(2024, 5, 1, 1, 2, 3, 4, UTC))),
        (Literal["a", 1], 1),
        (Any, [Decimal("1.10"), None, b"\xff", time(1, 2), timedelta(seconds=-1.5), 2**63 + 1]),
        (dict[str, Any], {"id": ID, "at": datetime(2024, 5, 1, 1, 2, 3, 4, UTC)}),
        (str | Decimal, Decimal(1)),
        (date, datetime(2024, 5, 1, 12)),
        # The annotation is wrong, as it may be in a program that works.
        (Small, {"id": str(ID)}),
        (Decimal | str, "1.5"),
    ],
)
def test_a_replay_is_the_same_value(kind: Any, value: object) -> None:
    assert repr(Json(kind).decode(Json(kind).encode(value))) == repr(value)


def test_an_untyped_frozendict_is_replayed_as_an_equal_dict() -> None:
    value = [frozendict({1: Decimal(1), "a": (2,)})]
    assert Json().decode(Json().encode(value)) == value


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Any, {1: "a", "1": "b"}),
        (Any, Small(ID)),
        (Small, Large(ID)),
        (Any, [type("Precise", (date,), {})(2024, 5, 1)]),
        (Secret, Secret(word=pydantic.SecretStr("hidden"))),
    ],
)
def test_what_would_come_back_as_another_value_is_refused(kind: Any, value: object) -> None:
    with pytest.raises((TypeError, ValueError)):
        Json(kind).encode(value)


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (Any, "1e400"),
        (Any, "NaN"),
        (float, "9007199254740993"),
        (int, "true"),
        (Decimal, "0.1"),
        (datetime, '"2024-05-01T12:30:00.000000001Z"'),
    ],
)
def test_what_would_be_read_as_another_value_is_refused(kind: Any, text: str) -> None:
    with pytest.raises((TypeError, ValueError)):
        Json(kind).decode(Payload(text.encode()))


def test_other_readers_get_ordinary_json() -> None:
    assert Json().encode({"a": [1]}) == Payload(b'{"a":[1]}', "application/json")
    payload = Json().encode({1: (2,)})
    assert payload is not None
    assert json.loads(payload.body) == {"1": [2]}


def test_an_annotation_names_the_type() -> None:
    async def typed(unresolved: Missing) -> list[Small]: ...  # type: ignore[name-defined,empty-body]  # noqa: F821
    def loose() -> Named | Counter[str] | Literal[1]: ...  # type: ignore[empty-body]
    def plain() -> dict[str, int]: ...  # type: ignore[empty-body]
    def unresolved() -> Missing: ...  # type: ignore[name-defined]  # noqa: F821

    codecs: Any = annotated(typed), annotated(typed, for_each=True)
    assert [codec._returns for codec in codecs] == [list[Small], Small]
    assert annotated(loose) is None, "records of such a function were never checked"
    assert annotated(plain) is annotated(unresolved) is annotated(int) is None


def test_an_annotation_may_name_a_local_class() -> None:
    for _ in range(2):

        @dataclass
        class Local:
            id: UUID

        def action() -> Local:
            return Local(ID)

        codec: Any = annotated(action)
        assert codec.decode(codec.encode(action())) == Local(ID)


@pytest.mark.parametrize("key", [True, 1.0, b"k", None])
def test_a_key_of_another_type_is_refused(key: Any) -> None:
    with pytest.raises(InvalidArgument, match="a text, an integer or a UUID"):
        Node().client().once("s", key, int)


def test_an_integer_key_counts_as_its_text_except_in_a_portable_fingerprint() -> None:
    text = b'{"items":{"9":1,"17":2}}'
    assert fingerprint({"items": {17: 2, 9: 1}}) == hashlib.sha256(text).hexdigest()
    with pytest.raises(TypeError, match="must be a text"):
        portable_fingerprint([{"a": {1: 2}}])


def test_the_error_for_a_dataclass_without_its_type_suggests_an_annotation() -> None:
    @dataclass
    class Invoice:
        number: int

    with Node().client() as client:
        with pytest.raises(ResultNotSerializable, match="return annotation, or with returns="):
            client.once("s", "k", lambda: [Invoice(1)])
        with pytest.raises(ResultNotSerializable, match=r"serialized$"):
            client.once("s", "k", object)


class Status(str, enum.Enum):  # noqa: UP042 - unlike that of a StrEnum, its str() is not its value
    PAID = "paid"


class Place(NamedTuple):
    row: int


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (Status.PAID, Status),
        ({"a": [Status.PAID]}, dict[str, list[Status]]),
        ({Status.PAID: 1}, dict[Status, int]),
        ([Place(1)], list[Place]),
    ],
)
def test_an_enum_or_a_named_tuple_needs_its_type_named(value: Any, kind: Any) -> None:
    with pytest.raises(ResultNotSerializable, match="name the result's type"):
        Node().client().once("s", "k", lambda: value)
    assert repr(Json(kind).decode(Json(kind).encode(value))) == repr(value)
