"""The benchmark's Django application. Without Tenure, it does not even import the library."""

import json
import os
from typing import Any

from bench_work import LARGE, MODE, SMALL, STATEMENTS
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path


def respond(request: HttpRequest) -> HttpResponse:
    work = json.loads(request.body)
    if work["statements"]:
        with transaction.atomic(), connection.cursor() as cursor:
            for row in range(work["statements"]):
                cursor.execute(STATEMENTS[row % 2] + "%s", [row])
    return HttpResponse(LARGE if work["large"] else SMALL, content_type="application/json")


urlpatterns = [path("respond", respond), path("transact", respond)]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {**database, "CONN_MAX_AGE": None}},
    MIDDLEWARE=[
        "django.middleware.common.CommonMiddleware",
        *(["tenure.django.middleware.Idempotency"] if MODE == "receipts" else []),
    ],
    TENURE_IDEMPOTENCY={"service": "shop", "principal": lambda _: "ada", "optional": True},
)
application: Any = get_wsgi_application()
if MODE == "middleware":
    from tenure import Client
    from tenure.wsgi import Idempotency, Options

    application = Idempotency(
        application, Client(), "shop", lambda _: "ada", Options(optional=True)
    )
