"""The fast paths for large results agree with the general ones, on seeded random values."""

import base64
import collections
import enum
import json
import random
from collections.abc import Callable
from datetime import date
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest

from tenure import Json, Payload
from tenure._internal.call import large_payload
from tenure._internal.call.delivery import encode
from tenure._internal.value.shape import is_plain, shape_of, walk
from tenure.commands import Complete


class Color(str, enum.Enum):  # noqa: UP042 - unlike that of a StrEnum, its str() is not its value
    RED = "a"


class Missing(enum.Enum):
    VALUE = None


class Text(str):
    __slots__ = ()


ATOMS = [None, True, False, 0, -7, 2**70, 0.1, -0.0, 1e300, "", "a", 'é"\\東']
OTHERS = [date(2027, 1, 5), Decimal("1.50"), UUID(int=7), b"\xff", Color.RED, Text("a"), ()]
KEYS = ["a", "b", "c", "1", ""]
OTHER_KEYS = [1, 2.5, None, True, Color.RED, Text("b")]
TRAPS = ['"body":"', '"body":""', 'a"body', "\\", "text/plain", "é"]


def draw(rng: random.Random, depth: int) -> Any:
    """Mostly plain, so that the one part that is not can be anywhere."""

    def pick(usual: list[Any], rare: list[Any]) -> Any:
        return rng.choice(rare if rng.random() < 0.03 else usual)

    if depth == 0 or rng.random() < 0.2:
        return pick(ATOMS, OTHERS)
    items = [draw(rng, depth - 1) for _ in range(rng.randrange(5))]
    if rng.random() < 0.5:
        return pick([list], [tuple])(items)
    return pick([dict], [collections.OrderedDict])((pick(KEYS, OTHER_KEYS), it) for it in items)


def outcome(function: Callable[[Any], Any], value: object) -> object:
    try:
        return function(value)
    except (TypeError, ValueError) as error:
        return repr(error)


def test_the_check_for_plain_values_agrees_with_the_walk() -> None:
    rng, plain = random.Random(1), 0
    for _ in range(5000):
        value = draw(rng, 4)
        assert outcome(shape_of, value) == outcome(walk, value), value
        if is_plain(value):
            plain += 1
            assert repr(Json().decode(Json().encode(value))) == repr(value)
    assert 1000 < plain < 4000


def test_a_deep_value_takes_the_walk_and_a_circular_one_is_refused() -> None:
    value: list[Any] = []
    for _ in range(100):
        value = [value]
    assert not is_plain(value)
    assert Json().decode(Json().encode(value)) == value
    value.append(value)
    with pytest.raises(ValueError, match="Circular"):
        Json().encode(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (list[float | None], [None, 2.0]),
        (dict[Decimal | None, date | None], {None: date(2027, 1, 5), Decimal(1): None}),
        (Missing | None, Missing.VALUE),
    ],
)
def test_an_optional_type_is_read_as_any_union_is(kind: Any, value: object) -> None:
    assert repr(Json(kind).decode(Json(kind).encode(value))) == repr(value)


def test_a_large_payload_is_written_and_read_as_json_does() -> None:
    rng = random.Random(2)
    for _ in range(200):
        body = rng.randbytes(large_payload.LARGE * 3 // 4 + rng.randrange(-3, 9))
        attributes = {rng.choice(["body", *TRAPS]): rng.choice(["", *TRAPS])}
        payload = Payload(body, rng.choice([None, *TRAPS]), attributes)
        command = Complete("scope", rng.choice(TRAPS), 7, payload)
        compact = json.dumps(command.body(), ensure_ascii=False, separators=(",", ":")).encode()
        assert encode(command._body(large_payload.text_unless_large)) == compact

        fields = [("body", base64.b64encode(body).decode()), ("attributes", attributes)]
        replay = {"holder": rng.choice(TRAPS), "payload": dict(rng.sample(fields, 2))}
        response = rng.choice([replay, {"results": [{"body": replay}] * 2}, [replay]])
        text = json.dumps(response, separators=rng.choice([(",", ":"), (", ", ": ")]))
        text = text.replace("/", rng.choice(["/", "/", "\\/"]))
        parsed = large_payload.loads(text.encode())
        assert json.dumps(parsed, default=bytes.decode) == json.dumps(response)


def test_a_large_response_that_is_cut_off_is_not_json() -> None:
    whole = b'{"payload":{"body":"%s"}}' % (b"A" * 2 * large_payload.LARGE)
    for missing in range(1, 6):
        with pytest.raises(json.JSONDecodeError):
            large_payload.loads(whole[:-missing])
