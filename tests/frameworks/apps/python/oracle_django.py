"""The oracle's Django application, with or without ATOMIC_REQUESTS."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pymysql
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.core.wsgi import get_wsgi_application
from django.db import connection, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path
from oracle_steps import APPLICATION, DIALECT, HAS_RECEIPTS, Handled, Handler, Interpreter, client

from tenure.wsgi import Idempotency, Options


class OnDjango(Interpreter):
    def execute(self, statement: str) -> None:
        with connection.cursor() as cursor:
            cursor.execute(statement)

    def execute_outside(self, statement: str) -> None:
        with connections["outside"].cursor() as cursor:
            cursor.execute(statement)

    def balance(self) -> int:
        with connection.cursor() as cursor:
            cursor.execute(self.handler.read)
            return int(cursor.fetchone()[0])

    @contextmanager
    def transaction(self, isolation: str) -> Iterator[None]:
        with transaction.atomic():
            if isolation:
                self.execute(f"SET TRANSACTION ISOLATION LEVEL {isolation}")
            yield


def play(request: HttpRequest) -> HttpResponse:
    handler = Handler(request.headers["Handler"])
    OnDjango(handler).run(handler.steps)
    return HttpResponse(status=handler.end(PermissionDenied()), headers={"Location": "/"})


class ExceptionHandler:
    def __init__(self, get_response: Callable[[HttpRequest], HttpResponse]) -> None:
        self._get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponse:
        return self._get_response(request)

    def process_exception(self, _: HttpRequest, error: Exception) -> HttpResponse | None:
        return HttpResponse() if isinstance(error, Handled) else None


pymysql.install_as_MySQLdb()
urlpatterns = [path("play", play)]
database = {
    "ENGINE": f"django.db.backends.{DIALECT}",
    "NAME": os.environ["DATABASE"],
    "USER": "tenure",
    "HOST": "127.0.0.1",
    "PORT": os.environ["DATABASE_PORT"],
    "CONN_MAX_AGE": None,
}
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={
        "default": {**database, "ATOMIC_REQUESTS": APPLICATION == "django-atomic"},
        "outside": database,
    },
    LOGGING={
        "version": 1,
        "disable_existing_loggers": False,
        "handlers": {"console": {"class": "logging.StreamHandler"}},
        "root": {"handlers": ["console"]},
    },
    MIDDLEWARE=[
        f"{__name__}.ExceptionHandler",
        "tenure.django." + ("middleware.Idempotency" if HAS_RECEIPTS else "responses.ReportErrors"),
    ],
    TENURE_IDEMPOTENCY={
        "service": "shop",
        "client": client,
        "principal": lambda _: "ada",
        "optional": True,
    },
)
application: Any = get_wsgi_application()
if not HAS_RECEIPTS:
    application = Idempotency(application, client, "shop", lambda _: "ada", Options(optional=True))
