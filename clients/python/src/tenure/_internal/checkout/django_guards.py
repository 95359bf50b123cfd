"""Keeps a wrapped Django view from placing an order without a charge, or the reverse."""

import contextlib
import inspect
import re
from collections.abc import Callable, Iterator
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.urls import URLResolver, get_resolver

from tenure._internal.receipts.statements import WRITES, is_write, parse


def check_routes(name: str, checkout: object, views: list[Any], urlconf: str | None) -> None:
    """``views`` are those that ``checkout`` has wrapped."""
    reachable: dict[str, Any] = {}
    for route, view in _routes(get_resolver(urlconf), ""):
        reachable.setdefault(route, view)
    for route, view in reachable.items():
        its_name, its_checkout = getattr(view, "_tenure_checkout", (None, None))
        if its_name == name and its_checkout is not checkout:
            raise ImproperlyConfigured(f"two checkouts have the name {name!r}: give each its own")
        if its_checkout is None and original(view) in views:
            raise ImproperlyConfigured(
                f"the route {route!r} reaches a checkout's view without a payment. Give the "
                "wrapped view the same route, earlier in the list (for a suffix, use "
                "format_suffix_patterns). If the route needs no payment, give it its own view, "
                "such as a subclass"
            )


def original(view: Any) -> Any:
    """The class of a view, or its function without decorators."""
    return view if isinstance(view, type) else getattr(view, "view_class", inspect.unwrap(view))


def _routes(resolver: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    for entry in resolver.url_patterns:
        route = prefix + re.sub(r"^\^|\$$", "", str(entry.pattern))
        if isinstance(entry, URLResolver):
            yield from _routes(entry, route)
        else:
            yield route, entry.callback


@contextlib.contextmanager
def watching_writes(connection: Any) -> Iterator[Callable[[], bool]]:
    """Yields the test of whether the block has made a write that no savepoint has rolled back."""

    def mark() -> None:
        """Django drops this callback when it rolls back a savepoint around the write."""

    def has_written() -> bool:
        return any(entry[1] is mark for entry in connection.run_on_commit)

    def observe(execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
        result = execute(sql, *more)
        if not has_written() and parse(sql).effect in WRITES:
            connection.on_commit(mark)
        return result

    with connection.execute_wrapper(observe):
        yield has_written


def refuse_write(execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
    """An execute wrapper for a view function, which may place its order whatever the method."""
    if is_write(sql):
        raise ImproperlyConfigured(
            "only a POST is charged, so a checkout's view function must not write for another "
            "method: add require_POST, or move this write to another view"
        )
    return execute(sql, *more)
