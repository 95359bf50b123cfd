"""Encodes results as payloads, and decodes them."""

import contextlib
import functools
import inspect
import json
import math
from collections.abc import Callable
from typing import Any, Literal, Protocol

from tenure._internal.value import models, typed
from tenure._internal.value.annotations import return_annotation
from tenure._internal.value.interrupts import is_interrupt
from tenure._internal.value.shape import restore, shape_of, to_json
from tenure.answers import Payload
from tenure.errors import NoResult, PayloadTooLarge, ResultNotKept

__all__ = ["NO_RESULT", "Codec", "Json", "decode", "encode", "is_mark", "mark"]

NO_RESULT = "application/vnd.tenure.no-result"
"""The media type of the placeholder payload that is stored when an action has run, but its result
is too large or cannot be encoded."""
UNWRITTEN = "tenure-unwritten"
"""The attribute of the mark that says why."""
SHAPE = "python-shape"
"""The attribute of a plain value that has a shape, or that is not of the type that was named."""
BY_NAME = "python-by-name"
"""The attribute of a value whose pydantic models are stored without their aliases."""


class Codec(Protocol):
    """Serializes the results of actions for storage, and deserializes them for duplicates.
    Implement this protocol, and pass it as ``codec``, to use a format other than JSON.

    A decoded value should equal the original. For a custom codec, the client checks only that an
    encoded result can be decoded.
    """

    def encode(self, value: Any) -> Payload | None:
        """Serializes an action's result. Return None to store no payload. Raise any exception if
        ``value`` cannot be encoded: ``once`` then raises :class:`ResultNotSerializable`."""

    def decode(self, payload: Payload | None) -> Any:
        """Deserializes a result: for a duplicate call, and as a check on the first run. ``payload``
        is None if the record has no payload. Raise any exception if the payload cannot be decoded:
        a duplicate ``once`` then raises :class:`NoResult`, except that for a None payload its
        result is None."""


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
    """The default codec, which stores results as JSON. ``returns`` is the type of the results.

    Without ``returns``, it supports None, bools, numbers, strings, decimals, dates, times,
    timedeltas, UUIDs and bytes, and lists, tuples and dicts of these. Dict keys must then be
    strings, ints, floats, bools or None. With ``returns``, it also supports dataclasses, attrs
    classes, pydantic models, protobuf messages, named tuples, enums, sets, paths and IP addresses.

    A ``ZoneInfo`` time zone is decoded as a fixed offset. A field that its class excludes on
    purpose is decoded as its default: for example, pydantic's ``exclude=True`` and private
    attributes. A dataclass field with ``init=False, compare=False`` is left out only if its value
    cannot be encoded, such as a lock.
    """

    _returns: Any = Any

    def __init__(self, returns: Any = Any) -> None:
        self._returns = returns

    def encode(self, value: Any) -> Payload | None:
        """Serializes ``value`` as a JSON payload. Never returns None: the value None is stored as
        JSON ``null``. Raises an exception for an unsupported type, NaN or an infinity. A value that
        needs ``returns``, such as a dataclass, is also decoded as a check, and
        :class:`ReadBackError` is raised if it does not come back equal. That check ignores fields
        that the class excludes on purpose."""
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
        """Deserializes a JSON payload, as the type ``returns`` if the codec has one. Returns None
        if ``payload`` is None. Raises an exception if the payload is not JSON, or does not fit that
        type. ``returns`` is ignored if :meth:`encode` stored the value's own types with it, as it
        does for a plain value, such as a dict, that does not fit ``returns``."""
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
    named = return_annotation(action)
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
    """Returns the placeholder payload that is stored instead of a result which is too large or
    cannot be encoded. Duplicates that find it raise :class:`ResultNotKept`. The placeholder names
    the kind of ``error``, but omits a codec's message, which may contain user data."""
    name = type(error).__name__
    reason = f"the result could not be encoded: {name}"
    if isinstance(error, PayloadTooLarge):
        name, reason = "too_large", str(error)
    elif isinstance(error, ReadBackError):
        reason = "the result would not be replayed as it is"
    return Payload(b"", NO_RESULT, {"error": name[:128], UNWRITTEN: reason[:512]})


def is_mark(payload: Payload | None) -> bool:
    """Returns whether ``payload`` is the placeholder that is stored instead of a result which was
    too large or could not be encoded without loss. Returns False for None, which means that the
    record has no payload."""
    return payload is not None and (payload.type == NO_RESULT or UNWRITTEN in payload.attributes)


def encode(codec: Codec, value: object) -> Payload | None:
    """Serializes an action's result with ``codec``. Returns None if the codec stores no payload.
    Raises the codec's exception if encoding fails. A custom codec's payload is decoded as a check,
    without comparing the values, and :class:`ReadBackError` is raised if decoding fails.
    :class:`Json` does its own check instead."""
    payload = codec.encode(value)
    # Json checks by itself. Another codec may leave data out on purpose, so nothing is compared.
    if payload is not None and type(codec) is not Json and not is_mark(payload):
        _read_back(codec, payload)
    return payload


def decode(codec: Codec, payload: Payload | None) -> Any:
    """Deserializes a stored result with ``codec``. Raises :class:`ResultNotKept` if the result was
    never stored, and :class:`NoResult` if the codec fails. If ``payload`` is None and the codec
    cannot decode that, returns None."""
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
