"""Functions that tell the middleware whose request it is."""

from __future__ import annotations

import copy
from typing import Any

from django.urls import Resolver404, resolve


def user(request: Any) -> str | None:
    """The primary key of ``request.user``, if that is logged in."""
    found = getattr(request, "user", None)
    return str(found.pk) if found is not None and found.is_authenticated else None


def drf_user(request: Any) -> Any:
    """The primary key of the user that the authenticators of a Django REST Framework view find.

    Without one, this returns the view's own 401 or 403. For another view, it is :func:`user`.
    A URL that matches no view has no DRF user, so a POST to it, or without its trailing slash, gets
    403 ``no_principal`` instead of 404.
    """
    from rest_framework.exceptions import APIException, NotAuthenticated

    try:
        match = resolve(request.path_info, getattr(request, "urlconf", None))
    except Resolver404:
        return user(request)
    if not hasattr(getattr(match.func, "cls", None), "get_authenticators"):
        return user(request)
    view = match.func.cls(**match.func.initkwargs)
    # DRF sets the user of the request, which SessionAuthentication would later take for a login.
    own = copy.copy(request)
    own.resolver_match = match
    view.action_map = getattr(match.func, "actions", {})
    view.setup(own, *match.args, **match.kwargs)
    view.request = view.initialize_request(own, *match.args, **match.kwargs)
    try:
        if (found := user(view.request)) is not None:
            return found
        error = NotAuthenticated()
    except APIException as refusal:
        error = refusal
    view.headers = view.default_response_headers
    view.format_kwarg = view.get_format_suffix(**match.kwargs)
    response = view.finalize_response(view.request, view.handle_exception(error))
    return response.render() if hasattr(response, "render") else response
