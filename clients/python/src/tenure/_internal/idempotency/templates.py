"""Finds the template of the route that an ASGI request will reach, before the router runs."""

import contextlib
import sys
from collections.abc import Mapping
from typing import Any


def template_of(scope: Mapping[str, Any]) -> str | None:
    """None unless the request is inside a Starlette or FastAPI application that has its route."""
    # An application's own route class or converter may raise anything, and will do so again.
    with contextlib.suppress(Exception):
        return _match(scope["app"].routes, scope)
    return None


def _match(routes: Any, scope: Mapping[str, Any]) -> str | None:
    full = sys.modules["starlette.routing"].Match.FULL
    # Newer versions of FastAPI do not copy the routes of an included router.
    flatten = getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)
    for route in flatten(routes):
        match, inner = route.matches(dict(scope))
        if match is full:
            own: str = getattr(route, "path", None) or ""
            if not hasattr(route, "routes"):
                return own or None
            rest = _match(route.routes, {**scope, **inner})
            return rest and own + rest
    return None
