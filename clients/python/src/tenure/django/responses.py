"""Reports how Django has made a response: by its CSRF check, or from an exception."""

import functools
import sys
from typing import Any

from django.core.handlers.asgi import ASGIRequest
from django.core.handlers.base import BaseHandler
from django.core.signals import got_request_exception
from django.utils.deprecation import MiddlewareMixin

from tenure._internal.idempotency import reports
from tenure._internal.lease.hold import Holding
from tenure.django import csrf
from tenure.idempotency.stored import Fields


class ReportErrors(MiddlewareMixin):
    """Django middleware that shows the exceptions of views to :mod:`tenure.wsgi` or
    :mod:`tenure.asgi` around the application. Put it last in MIDDLEWARE. Otherwise the wrapper
    stores an error that ``process_exception`` or ``handler404`` has turned into a 2xx."""

    def process_exception(self, request: Any, error: Exception) -> None:
        """Notes the exception, and leaves the response to Django."""
        reports.report_error(_head_of(request), error)


@functools.cache
def follow() -> None:
    """A wrapper around Django sees only bytes, and no signal carries the response object."""
    csrf.mark_refusals()
    got_request_exception.connect(_on_error)
    respond, respond_async = BaseHandler.get_response, BaseHandler.get_response_async

    @functools.wraps(respond)
    def reporting(self: object, request: Any) -> Any:
        return _report(request, respond(self, request))

    @functools.wraps(respond_async)
    async def reporting_async(self: object, request: Any) -> Any:
        return _report(request, await respond_async(self, request))

    BaseHandler.get_response, BaseHandler.get_response_async = reporting, reporting_async


def note_handled_error(holding: Holding, response: Any) -> None:
    """Django REST Framework handles an exception within the view, and only marks the response."""
    if getattr(response, "exception", False) is True:
        base = getattr(sys.modules.get("rest_framework.exceptions"), "APIException", None)
        status = response.status_code
        is_own_status = status < 400 and base is not None and _declares(base, status)
        holding.note_error(has_raised=not is_own_status, is_obstacle=holding.has_met_obstacle)


def fields_of(response: Any) -> Fields:
    cookies = [("set-cookie", cookie.OutputString()) for cookie in response.cookies.values()]
    return [*response.items(), *cookies]


def _declares(kind: Any, status: int) -> bool:
    return kind.status_code == status or any(_declares(it, status) for it in kind.__subclasses__())


def _head_of(request: Any) -> Any:
    return request.scope if isinstance(request, ASGIRequest) else getattr(request, "META", {})


def _on_error(request: Any, **_: object) -> None:
    """The signal precedes ``handler500``, which may respond with any status."""
    if (error := sys.exc_info()[1]) is not None:
        reports.report_error(_head_of(request), error)


def _report(request: Any, response: Any) -> Any:
    for holding in reports.listeners(_head_of(request)):
        holding.note_csrf(csrf.is_refusal(request, response))
        note_handled_error(holding, response)
    return response
