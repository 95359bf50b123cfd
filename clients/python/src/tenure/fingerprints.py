"""Hashes of requests and of keys. Records and providers store them, so they must never change."""

import hashlib
import json
import math
import uuid
from decimal import Decimal

EXACT = 2**53 - 1
"""The largest integer that every reader of JSON keeps exact."""
_PROVIDER_KEYS = uuid.UUID("0f5fa073-5205-5d69-9fd4-68006e777b0a")


def idempotency_key(scope: str, key: str, step: str = "") -> str:
    """Returns what :meth:`Held.idempotency_key` returns for the lease on this scope and key. Use it
    to find a record's call at a provider without holding the lease."""
    return str(uuid.uuid5(_PROVIDER_KEYS, f"{scope}:{len(key.encode())}:{key}:{step}"))


def fingerprint(value: object) -> str:
    """Hashes a request for the ``fingerprint`` option, which detects a key that is reused for a
    different request. Returns the hex SHA-256 of ``value`` as JSON with sorted keys.

    Raises TypeError or ValueError if ``value`` is not serializable as JSON. ``10`` and ``10.0``
    have different hashes. Use strings as dict keys: numeric keys are written as strings, but sorted
    as numbers. If clients in other languages share the keys, use :func:`portable_fingerprint`.

    >>> fingerprint({"to": "a@example.org", "cents": 990})[:16]
    '6bb89e7eacbae8d5'
    """
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), allow_nan=False)
    return hashlib.sha256(text.encode()).hexdigest()


def _text_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key in a fingerprint must be a text, not {type(key).__name__}")
    return key


def portable_fingerprint(value: object) -> str:
    """Hashes a request for the ``fingerprint`` option, with the same result in every Tenure client
    language. Returns the hex SHA-256 of ``value`` as canonical JSON (RFC 8785).

    Raises TypeError or ValueError for a value without a canonical form, such as NaN, an integer
    beyond 2**53 - 1, or a dict key that is not a string.

    >>> portable_fingerprint({"amount": 10.0}) == portable_fingerprint({"amount": 10})
    True
    """
    return hashlib.sha256(_canonical(value).encode()).hexdigest()


def _canonical(value: object) -> str:
    if value is None or isinstance(value, (str, bool)):
        return json.dumps(value, ensure_ascii=False)
    if isinstance(value, int):
        if abs(value) > EXACT:
            raise ValueError(
                "an integer beyond 2**53 - 1 has no portable form: pass it as a string"
            )
        return str(int(value))
    if isinstance(value, float):
        return _number(float(value))
    if isinstance(value, (list, tuple)):
        return f"[{','.join(map(_canonical, value))}]"
    if isinstance(value, dict):
        keys = sorted(value, key=lambda key: _text_key(key).encode("utf-16-be"))
        return f"{{{','.join(f'{_canonical(key)}:{_canonical(value[key])}' for key in keys)}}}"
    raise TypeError(f"a value of type {type(value).__name__} is not JSON")


def _number(value: float) -> str:
    """A number as ECMAScript writes it."""
    if not math.isfinite(value):
        raise ValueError("NaN and infinities have no portable form")
    if value == 0:
        return "0"
    sign, figures, exponent = Decimal(repr(value)).as_tuple()
    digits, point = "".join(map(str, figures)).rstrip("0"), len(figures) + int(exponent)
    if len(digits) <= point <= 21:
        text = digits.ljust(point, "0")
    elif 0 < point <= 21:
        text = f"{digits[:point]}.{digits[point:]}"
    elif -6 < point <= 0:
        text = f"0.{'0' * -point}{digits}"
    else:
        text = f"{digits[0]}{'.' if digits[1:] else ''}{digits[1:]}e{point - 1:+}"
    return "-" * sign + text
