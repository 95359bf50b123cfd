"""Functions for the middleware's ``principal`` setting, which return the ID of a request's user."""

import copy
import functools
import json
from collections.abc import Callable
from typing import Any

from django.urls import Resolver404, resolve

from tenure.commands import Key, key_text
from tenure.errors import InvalidArgument

Tenant = Key | Callable[[Any], Key | None] | None
"""A tenant's name or ID, or a function that returns it for an authenticated request."""

_BODY_STATE = ("_post", "_files", "_stream", "_read_started")


def user(request: Any, *, tenant: Tenant = None) -> str | None:
    """Returns the primary key of ``request.user`` as a string, or None if no user is logged in.
    This function is the default ``principal`` of the Django middleware, which keeps each user's
    idempotency keys apart.

    Pass ``tenant``, which becomes part of the result, if users of different tenants can have the
    same primary key, as with a schema per tenant. Otherwise they can get each other's responses.
    """
    found = getattr(request, "user", None)
    if found is None or not found.is_authenticated:
        return None
    name = tenant(request) if callable(tenant) else tenant
    try:
        return str(found.pk) if name is None else json.dumps([key_text(name), str(found.pk)])
    except InvalidArgument as error:
        raise InvalidArgument(error.detail, "tenant") from None


def drf_user(request: Any, *, tenant: Tenant = None) -> Any:
    """A ``principal`` for Django REST Framework (DRF): runs the authenticators of the request's
    view, and returns the user's primary key as a string. Pass ``tenant`` if users of different
    tenants can have the same primary key.

    If no user is authenticated, returns the view's own 401 or 403 response, even for a public view.
    With ``allow_anonymous``, returns None for a request without credentials, which then reaches the
    view.

    For a view that is not DRF's, or a URL that matches no view, the function uses ``request.user``.
    So a token-authenticated POST to an unknown URL, or without its trailing slash, gets 403
    ``no_principal`` instead of 404.
    """
    from rest_framework.exceptions import APIException, NotAuthenticated

    try:
        match = resolve(request.path_info, getattr(request, "urlconf", None))
    except Resolver404:
        return user(request, tenant=tenant)
    if not hasattr(getattr(match.func, "cls", None), "get_authenticators"):
        return user(request, tenant=tenant)
    view = match.func.cls(**match.func.initkwargs)
    # DRF sets the user of the request, which SessionAuthentication would later take for a login.
    own = copy.copy(request)
    own.resolver_match = match
    view.action_map = getattr(match.func, "actions", {})
    view.setup(own, *match.args, **match.kwargs)
    view.request = view.initialize_request(own, *match.args, **match.kwargs)
    before, drf_before = dict(vars(own)), set(vars(view.request))
    try:
        if (found := user(view.request, tenant=tenant)) is not None:
            changed = {
                name: value
                for name, value in vars(own).items()
                if name not in _BODY_STATE and (name not in before or before[name] is not value)
            }
            added = {name: it for name, it in vars(view.request).items() if name not in drf_before}
            request._tenure_login = type(view), changed, added
            _reuse_logins()
            return found
        if getattr(request, "_tenure_allows_anonymous", False):
            return None
        error = NotAuthenticated()
    except APIException as refusal:
        error = refusal
    view.headers = view.default_response_headers
    view.format_kwarg = view.get_format_suffix(**match.kwargs)
    response = view.finalize_response(view.request, view.handle_exception(error))
    return response.render() if hasattr(response, "render") else response


@functools.cache
def _reuse_logins() -> None:
    """Gives a view the result of :func:`drf_user`, because a signature may be valid only once.

    DRF has no hook for this. Its forced authentication would replace ``successful_authenticator``,
    which permissions check, and lose what the authenticator has set on the request.
    """
    from rest_framework.request import Request

    authenticate = Request._authenticate

    @functools.wraps(authenticate)
    def reuse(request: Any) -> None:
        login = vars(request._request).pop("_tenure_login", None)
        if login is None or login[0] is not type(request.parser_context.get("view")):
            authenticate(request)
        else:
            vars(request._request).update(login[1])
            vars(request).update(login[2])

    Request._authenticate = reuse
