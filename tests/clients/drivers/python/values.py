"""The values of the protocol, as a program has them."""

import base64
import dataclasses
import io
import json
from collections.abc import Callable, Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import pydantic


@dataclasses.dataclass
class Record:
    id: int
    name: str


class Model(pydantic.BaseModel):
    id: int
    name: str


class Undecodable(pydantic.RootModel[int]):
    @pydantic.model_serializer
    def _encode(self) -> str:
        return "a"


class Lossy(pydantic.RootModel[int]):
    @pydantic.model_serializer
    def _encode(self) -> int:
        return self.root + 1


def _generator() -> Iterator[int]:
    yield 1


async def _coroutine() -> None:
    pass


class Type(NamedTuple):
    """How a text becomes a value and back, and the type that is named to the client."""

    parse: Callable[[str], Any]
    show: Callable[[Any], str] = json.dumps
    named: Any = None

    def text(self, value: object) -> str:
        if self.named is not None and type(value) is not self.named:
            raise AssertionError(f"{value!r} is no {self.named.__name__}")
        return self.show(value)


TYPES = {
    "json": Type(json.loads),
    "unit": Type(lambda _: None, named=type(None)),
    "int64": Type(int, str, int),
    "decimal": Type(Decimal, str, Decimal),
    "time": Type(
        lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
        datetime.isoformat,
        datetime,
    ),
    "uuid": Type(UUID, str, UUID),
    "bytes": Type(base64.b64decode, lambda value: base64.b64encode(value).decode(), bytes),
    "record": Type(
        lambda text: Record(**json.loads(text)),
        lambda value: json.dumps(dataclasses.asdict(value)),
        Record,
    ),
    "model": Type(Model.model_validate_json, Model.model_dump_json, Model),
    "undecodable": Type(lambda _: Undecodable(1), repr, Undecodable),
    "lossy": Type(lambda _: Lossy(1), repr, Lossy),
    "nan": Type(lambda _: [float("nan")]),
    "opaque": Type(lambda _: object()),
    "stream": Type(lambda _: io.BytesIO(b"stream")),
    "set": Type(lambda _: {1, 2}),
    "generator": Type(lambda _: _generator()),
    "coroutine": Type(lambda _: _coroutine()),
}
KEYS: dict[str, Callable[[str], Any]] = {"text": str, "int": int, "uuid": UUID}
