"""Tells a refusal by Django's CSRF check from any other 403.

Django has no reliable public hook for this. The logger ``django.security.csrf`` may be disabled,
``CSRF_FAILURE_VIEW`` belongs to the application, and Django REST Framework (DRF) uses neither.
"""

from __future__ import annotations

import functools
import itertools
import weakref
from collections.abc import MutableMapping
from typing import Any, Callable

from django.core.handlers.asgi import ASGIRequest
from django.core.handlers.base import BaseHandler
from django.http.response import HttpResponseBase
from django.middleware.csrf import CsrfViewMiddleware

_REFUSED = "_tenure_refused_by_csrf"
_LISTENERS = "tenure.csrf_listeners"
_numbers = itertools.count()
_listeners: dict[str, weakref.WeakMethod[Callable[[bool], None]]] = {}
"""A request has only their names, because a view may copy or serialize its environ or scope."""


def is_refusal(request: Any, response: Any) -> bool:
    """Whether the CSRF check has responded, as a middleware, as a decorator or in DRF."""
    if getattr(response, "status_code", None) != 403:
        return False
    if hasattr(response, _REFUSED):
        return True
    data, has_raised = getattr(response, "data", None), getattr(response, "exception", False)
    if not isinstance(data, dict) or not has_raised or hasattr(request, "csrf_processing_done"):
        return False
    return str(data.get("detail")).startswith("CSRF Failed: ")


@functools.cache
def mark_refusals() -> None:
    """Marks the responses of the CSRF check from now on, for :func:`is_refusal`."""
    reject = CsrfViewMiddleware._reject

    @functools.wraps(reject)
    def marking(*args: Any, **kwargs: Any) -> Any:
        response = reject(*args, **kwargs)
        if isinstance(response, HttpResponseBase):
            setattr(response, _REFUSED, True)
        return response

    CsrfViewMiddleware._reject = marking


def listen(head: MutableMapping[str, Any], listener: Callable[[bool], None]) -> None:
    """Calls ``listener`` with :func:`is_refusal` of Django's final response to a request.

    ``listener`` is a bound method, and is held weakly. ``head`` is the request's WSGI environ or
    ASGI scope. Unlike a context variable, it reaches every thread, and does not leak into requests
    that a handler makes itself.
    """
    mark_refusals()
    _report_responses()
    name = str(next(_numbers))
    _listeners[name] = weakref.WeakMethod(listener, lambda _: _listeners.pop(name, None))
    head[_LISTENERS] = f"{head.get(_LISTENERS, '')} {name}".lstrip()


@functools.cache
def _report_responses() -> None:
    """A wrapper around Django sees only bytes, and no signal carries the response object."""
    respond, respond_async = BaseHandler.get_response, BaseHandler.get_response_async

    @functools.wraps(respond)
    def reporting(self: object, request: Any) -> Any:
        return _report(request, respond(self, request))

    @functools.wraps(respond_async)
    async def reporting_async(self: object, request: Any) -> Any:
        return _report(request, await respond_async(self, request))

    BaseHandler.get_response, BaseHandler.get_response_async = reporting, reporting_async


def _report(request: Any, response: Any) -> Any:
    head = request.scope if isinstance(request, ASGIRequest) else request.META
    for name in head.get(_LISTENERS, "").split():
        if (held := _listeners.get(name)) and (listener := held()):
            listener(is_refusal(request, response))
    return response
