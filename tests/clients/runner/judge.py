"""Compares what was seen with what a scenario expects."""

import json
from decimal import Decimal
from typing import Any

from harness.waiting import Failure

Fields = dict[str, Any]


class Silence(Failure):
    """A report has not come. The driver may hang."""


def matches(expected: Any, seen: Any) -> bool:
    """A mapping names only the members that matter, and null stands for an absent one. The
    operators are ``any``, ``not``, ``contains``, ``at_least``, ``at_most`` and ``json``."""
    if isinstance(expected, dict):
        return all(_member(name, wanted, seen) for name, wanted in expected.items())
    if isinstance(expected, list):
        is_alike = isinstance(seen, list) and len(seen) == len(expected)
        return is_alike and all(map(matches, expected, seen))
    return bool(expected == seen) and isinstance(expected, bool) == isinstance(seen, bool)


def _member(name: str, wanted: Any, seen: Any) -> bool:
    if name == "any":
        return any(matches(one, seen) for one in wanted)
    if name == "not":
        return not matches(wanted, seen)
    if name == "contains":
        return isinstance(seen, str) and wanted in seen
    if name == "at_least":
        return isinstance(seen, int) and seen >= wanted
    if name == "at_most":
        return isinstance(seen, int) and seen <= wanted
    if name == "json":
        try:
            return bool(_exact(seen) == _exact(wanted))
        except TypeError, ValueError:
            return False
    return isinstance(seen, dict) and matches(wanted, seen.get(name))


def _exact(text: str) -> Any:
    return json.loads(text, parse_float=Decimal)


def expect(expected: Any, seen: Any) -> None:
    if not matches(expected, seen):
        raise Failure(f"expected {brief(expected)}, saw {brief(seen)}")


def brief(value: Any) -> str:
    """A value as JSON, with long texts and lists cut."""

    def cut(part: Any) -> Any:
        if isinstance(part, dict):
            return {name: cut(member) for name, member in part.items()}
        if isinstance(part, list):
            return [cut(member) for member in part[:12]] + ["…"] * (len(part) > 12)
        return part[:300] + "…" if isinstance(part, str) and len(part) > 300 else part

    return json.dumps(cut(value), ensure_ascii=False, default=repr)
