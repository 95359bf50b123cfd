"""Tells a refusal by Django's CSRF check from any other 403.

Django has no reliable public hook for this. The logger ``django.security.csrf`` may be disabled,
``CSRF_FAILURE_VIEW`` belongs to the application, and Django REST Framework (DRF) uses neither.
"""

import functools
from typing import Any

from django.http.response import HttpResponseBase
from django.middleware.csrf import CsrfViewMiddleware

_REFUSED = "_tenure_refused_by_csrf"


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
