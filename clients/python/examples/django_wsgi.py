"""A Django project's ``wsgi.py``, with the plain middleware around the application.

It knows the users of sessions, and of Django REST Framework's authenticators. Those run twice, so a
credential that is valid only once, or that signs the body, needs ``tenure.django.middleware``. So
does a project with tenants, or with credentials in a header other than ``Authorization``.

``ReportErrors``, last in MIDDLEWARE, lets the wrapper see an error that a handler turns into a 2xx.
Under ASGI, keep it, and wrap with ``tenure.asgi``. Django has no lifespan, so also await
``application.drain()`` at shutdown, or responses can go unrecorded. Do not mount a WSGI application
inside an ASGI wrapper, or even a 403 from Django's CSRF check is stored.
"""

import functools
import io
import logging
from collections.abc import Iterable
from importlib.util import find_spec
from typing import Any

from django.conf import settings
from django.contrib.auth import get_user
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.handlers.wsgi import WSGIRequest
from django.core.wsgi import get_wsgi_application
from django.db import close_old_connections
from django.http import HttpResponse
from django.utils.module_loading import import_string

from tenure import Client
from tenure.django.principals import drf_user, user
from tenure.wsgi import App, Environ, Idempotency, Options, Start

CORS = "corsheaders.middleware.CorsMiddleware"
HAS_REST_FRAMEWORK = find_spec("rest_framework") is not None


def request_of(environ: Environ) -> WSGIRequest:
    """A copy without the body, which can be read only once."""
    return WSGIRequest({**environ, "wsgi.input": io.BytesIO(), "CONTENT_LENGTH": "0"})


@functools.cache
def warn_once() -> None:
    logging.getLogger("tenure").warning(
        "an authenticator or exception handler needs an attribute that MIDDLEWARE sets, so requests"
        " with a key and an Authorization header get 401: use tenure.django.middleware",
        exc_info=True,
    )


def user_of(environ: Environ) -> str | None:
    close_old_connections()
    request = request_of(environ)
    SessionMiddleware(site).process_request(request)
    request.user = get_user(request)
    if not HAS_REST_FRAMEWORK:
        return user(request)
    from rest_framework.request import WrappedAttributeError

    try:
        found = drf_user(request)
    except AttributeError, WrappedAttributeError:
        warn_once()
        # The token may be another user's than the session's.
        return None if "HTTP_AUTHORIZATION" in environ else user(request)
    # Without a valid credential, drf_user returns a response. The view will send its own.
    return found if isinstance(found, str) else user(request)


def with_cors(app: App) -> App:
    """Replays and refusals skip MIDDLEWARE, so this adds the headers of django-cors-headers."""
    cors = import_string(CORS)(lambda _: HttpResponse())

    def serve(environ: Environ, start_response: Start) -> Iterable[bytes]:
        if environ["REQUEST_METHOD"] not in options.methods:
            return app(environ, start_response)
        added = cors(request_of(environ))
        del added["Content-Type"]

        def start(status: str, headers: list[tuple[str, str]], *error: Any) -> Any:
            # A replay has the stored headers, which may be for another origin.
            kept = [it for it in headers if it[0].lower() == "vary" or it[0] not in added]
            return start_response(status, [*kept, *added.items()], *error)

        return app(environ, start)

    return serve


# As in any wsgi.py, DJANGO_SETTINGS_MODULE must be set by now.
settings.MIDDLEWARE = [*settings.MIDDLEWARE, "tenure.django.responses.ReportErrors"]
site = get_wsgi_application()
options = Options(
    optional=True, allow_anonymous=True, exclude=["/admin/*", "/accounts/*", "/api/token/*"]
)
idempotent = Idempotency(site, Client(), "shop", user_of, options)
application = with_cors(idempotent) if CORS in settings.MIDDLEWARE else idempotent
