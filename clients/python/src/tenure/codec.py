"""Encodes results as payloads, and decodes them."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import math
from typing import Any, Callable, Literal, Protocol

from tenure import models, typed
from tenure.answers import Payload
from tenure.ending import is_interrupt
from tenure.errors import NoResult, PayloadTooLarge, ResultNotKept
from tenure.fingerprints import fingerprint
from tenure.shape import restore, shape_of, to_json

__all__ = ["NO_RESULT", "Codec", "Json", "decode", "encode", "fingerprint", "is_mark", "mark"]

NO_RESULT = "application/vnd.tenure.no-result"
"""The type of the mark: a payload which means that the action ran, but its result was not kept."""
UNWRITTEN = "tenure-unwritten"
"""The attribute of the mark that says why."""
SHAPE = "python-shape"
"""The attribute of a plain value that has a shape, or that is not of the type that was named."""
BY_NAME = "python-by-name"
"""The attribute of a value whose pydantic models are stored without their aliases."""


class Codec(Protocol):
    """Turns results into payloads and back. A decoded value should equal the encoded one.

    The client checks only that the result of a custom codec can be decoded.
    """

    def encode(self, value: Any) -> Payload | None:
        """May raise any exception if the value cannot be encoded."""

    def decode(self, payload: Payload | None) -> Any:
        """May raise any exception if ``payload`` does not come from this codec."""


class ReadBackError(TypeError, ValueError):
    """A result was encoded as ``payload``, but decoding that does not give an equal value."""

    def __init__(self, replay: Literal["converted", "undecodable", "lossy"], payload: Payload):
        super().__init__(_READ_BACK[replay])
        self.replay = replay
        self.payload = payload

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.replay, self.payload)


_READ_BACK = {
    "converted": "the result is replayed with the same data, but with other types",
    "undecodable": "the result cannot be decoded again, so duplicates raise NoResult",
    "lossy": "the result loses data when it is decoded, so duplicates raise ResultNotKept",
}


class Json:
    """Stores results as JSON.

    Without a type, it takes None, bools, numbers, strings, decimals, dates, times, durations, UUIDs
    and bytes, and lists, tuples and dicts of these. With the type as ``returns``, it also takes
    dataclasses, classes of attrs, pydantic and protobuf, named tuples, enums, sets, paths and IP
    addresses. A record that was completed without a payload reads as None.

    A ``ZoneInfo`` time zone is replayed as a fixed offset. A field that a class leaves out on
    purpose is replayed as its default: for example, pydantic's ``exclude=True`` and private
    attributes, or a dataclass field with ``init=False, compare=False``.
    """

    _returns: Any = Any

    def __init__(self, returns: Any = Any) -> None:
        self._returns = returns

    def encode(self, value: Any) -> Payload | None:
        """Raises an exception if ``value`` would not come back as it is."""
        if self._returns is Any:
            if value is None:
                return Payload(b"null", "application/json")
            return _plain(value, always=False)
        try:
            return self._typed(value, by_name=False)
        except Exception as error:  # noqa: BLE001 - the checks of a class may raise anything
            failure = error
        # An annotation that is wrong must not cost a result that needs none.
        with contextlib.suppress(TypeError):
            return _plain(value, always=True)
        try:
            return self._typed(value, by_name=True)
        except Exception as error:  # noqa: BLE001
            if isinstance(error, ReadBackError) and error.replay == "converted":
                failure = failure if getattr(failure, "replay", None) == "converted" else error
        raise failure

    def _typed(self, value: Any, *, by_name: bool) -> Payload:
        outer = models.by_name.set(by_name)
        try:
            payload = Payload.of_json(typed.dump(value))
        finally:
            models.by_name.reset(outer)
        if by_name:
            payload = Payload(payload.body, payload.type, {BY_NAME: "true"})
        replayed = _read_back(self, payload)
        try:
            if typed.same(value, replayed):
                return payload
            has_data = typed.same_data(value, replayed)
        except Exception as error:
            if is_interrupt(error):
                raise
            # Some values cannot be compared, such as the arrays of NumPy.
            has_data = typed.dump(value) == typed.dump(replayed)
        raise ReadBackError("converted" if has_data else "lossy", payload)

    def decode(self, payload: Payload | None) -> Any:
        """Raises an exception if the payload is not JSON, or not of the type."""
        if payload is None or (payload.body == b"null" and self._returns is Any):
            return None
        data = _DECODER.decode(payload.body.decode(json.detect_encoding(payload.body)))
        if SHAPE in payload.attributes:
            return restore(data, json.loads(payload.attributes[SHAPE]))
        if self._returns is Any:
            return data
        outer = models.by_name.set(BY_NAME in payload.attributes)
        try:
            return typed.load(self._returns, data)
        finally:
            models.by_name.reset(outer)


def _plain(value: object, *, always: bool) -> Payload:
    body, shape = to_json(value).encode(), shape_of(value)
    return Payload(body, "application/json", {SHAPE: to_json(shape)} if shape or always else {})


def _read_back(codec: Codec, payload: Payload) -> Any:
    try:
        return codec.decode(payload)
    except Exception as error:
        if is_interrupt(error):
            raise
        raise ReadBackError("undecodable", payload) from error


def _finite(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError("a number is beyond the range of a float")
    return number


_DECODER = json.JSONDecoder(parse_float=_finite, parse_constant=_finite)
_ANNOTATED: dict[tuple[object, ...], Json | None] = {}


def annotated(action: Callable[..., Any], *, for_each: bool = False) -> Json | None:
    """The codec for the annotated return type of an action, if that needs one. With ``for_each``,
    the action returns a list of results."""
    while isinstance(action, functools.partial):
        action = action.func
    try:
        named = action.__annotations__.get("return")
    except (AttributeError, NameError):
        # From Python 3.14 on, annotations are evaluated here.
        return None
    if named is None or named == "None":
        return None
    # A function may be defined anew for each call. What a name means depends on its module.
    function: Any = inspect.unwrap(action) if hasattr(action, "__wrapped__") else action
    own = getattr(getattr(function, "__code__", None), "co_freevars", ())
    is_local = isinstance(named, str) and any(name in named for name in own)
    known = (named, id(getattr(function, "__globals__", None)), for_each)
    with contextlib.suppress(KeyError, TypeError):
        if not is_local:
            return _ANNOTATED[known]
    kind = typed.return_type(action)
    kind = typed.item_type(kind) if for_each else kind
    codec = Json(kind) if typed.needs_name(kind) else None
    with contextlib.suppress(TypeError):
        if not is_local and len(_ANNOTATED) < 1000:
            _ANNOTATED[known] = codec
    return codec


def mark(error: BaseException) -> Payload:
    """The payload for a result that is not kept. The error's text may have a user's data."""
    name = type(error).__name__
    reason = f"the result could not be encoded: {name}"
    if isinstance(error, PayloadTooLarge):
        name, reason = "too_large", str(error)
    elif isinstance(error, ReadBackError):
        reason = "the result would not be replayed as it is"
    return Payload(b"", NO_RESULT, {"error": name[:128], UNWRITTEN: reason[:512]})


def is_mark(payload: Payload | None) -> bool:
    """Whether a payload says that a result was not kept."""
    return payload is not None and (payload.type == NO_RESULT or UNWRITTEN in payload.attributes)


def encode(codec: Codec, value: object) -> Payload | None:
    """Encodes a result. Raises the codec's exception, or :class:`ReadBackError`."""
    payload = codec.encode(value)
    # Json checks by itself. Another codec may leave data out on purpose, so nothing is compared.
    if payload is not None and type(codec) is not Json and not is_mark(payload):
        _read_back(codec, payload)
    return payload


def decode(codec: Codec, payload: Payload | None) -> Any:
    """Decodes the result in a payload. Raises :class:`NoResult` if there is none."""
    if payload is not None and is_mark(payload):
        reason = payload.attributes.get(UNWRITTEN, "it could not be serialized")
        raise ResultNotKept(f"its result was not kept: {reason}", payload)
    try:
        return codec.decode(payload)
    except Exception as error:
        if payload is None:
            # An operator has completed the record: it is done, without a result.
            return None
        raise NoResult("its stored result cannot be decoded", payload) from error
