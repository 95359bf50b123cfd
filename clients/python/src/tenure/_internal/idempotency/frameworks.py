"""Makes the frameworks that are in use send their :mod:`.reports`."""

import contextlib
import functools
import importlib
import sys
from collections.abc import MutableMapping
from typing import Any

from tenure._internal.idempotency import reports, routers
from tenure._internal.lease.hold import Holding


def listen(head: MutableMapping[str, Any], holding: Holding) -> None:
    """``head`` is the WSGI environ or the ASGI scope of the request that holds this lease."""
    reports.listen(head, holding)
    if "starlette.middleware.exceptions" in sys.modules:
        routers.follow()
    if "flask" in sys.modules:
        _follow_flask()
    # Before 3.1, Django lacks the handlers that report a response.
    if "django.core.handlers.base" in sys.modules and sys.modules["django"].VERSION >= (3, 1):
        # With an import statement, each user's type checker would read Django.
        importlib.import_module("tenure.django.responses").follow()


@functools.cache
def _follow_flask() -> None:
    """The signal precedes the error handler for 500, which may respond with any status."""
    # Before Flask 2.3, signals need an optional package.
    with contextlib.suppress(RuntimeError):
        sys.modules["flask"].got_request_exception.connect(_on_flask_error)


def _on_flask_error(_: object, exception: BaseException, **__: object) -> None:
    flask = sys.modules["flask"]
    if flask.has_request_context():
        reports.report_error(flask.request.environ, exception)
