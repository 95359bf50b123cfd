"""Tests of results that do not decode to an equal value: the first caller still gets them."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

import pydantic
import pytest

from scripted import Node
from tenure import Payload, Ran, ResultNotSerializable
from tenure.codec import NO_RESULT

ID = UUID(int=7)


@dataclass
class Envelope:
    data: Any


class Base(pydantic.BaseModel):
    data: Any = None


class Child(Base):
    total: int


class Parent(pydantic.BaseModel):
    base: Base


class Secret(pydantic.BaseModel):
    word: pydantic.SecretStr


class OneWay(pydantic.BaseModel):
    number: int

    @pydantic.field_serializer("number")
    def _words(self, number: int) -> str:
        return "one"


class WriteOnly:
    def encode(self, value: object) -> Payload:
        return Payload.of_json(value)

    def decode(self, payload: Payload | None) -> Any:
        raise NotImplementedError


JSON = "application/json"


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        (Envelope({"id": ID, 7: (1, {ID})}), JSON),
        (Envelope(Base(data=ID)), JSON),
        (Base(data=datetime(2024, 5, 1, tzinfo=UTC)), JSON),
        (OneWay(number=1), JSON),
        ("for WriteOnly", JSON),
        (Secret(word=pydantic.SecretStr("hidden")), NO_RESULT),
        (Envelope(Secret(word=pydantic.SecretStr("hidden"))), NO_RESULT),
        (Parent(base=Child(total=1)), NO_RESULT),
    ],
    ids=repr,
)
def test_only_a_strict_client_fails_the_first_caller(
    value: object, stored: str, caplog: pytest.LogCaptureFixture
) -> None:
    node = Node()
    how: Any = {"codec": WriteOnly()} if isinstance(value, str) else {"returns": type(value)}
    client = node.client()
    assert client.once("s", "k", lambda: value, **how) == Ran(value)
    assert json.loads(node.sends[-1].body or b"")["payload"]["type"] == stored
    assert (client.read_back_failures, caplog.text.count("check its return type")) == (1, 1)
    assert "hidden" not in caplog.text

    with pytest.raises(ResultNotSerializable):
        node.client(strict_results=True).once("s", "k", lambda: value, **how)
    assert json.loads(node.sends[-1].body or b"")["payload"]["type"] == NO_RESULT


def test_an_equal_result_is_not_counted() -> None:
    client = Node().client(strict_results=True)
    client.once("s", "k", lambda: Envelope([1]), returns=Envelope)
    assert client.read_back_failures == 0
