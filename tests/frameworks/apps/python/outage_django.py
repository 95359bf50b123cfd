"""The Django application of test_outage.py."""

import os
import secrets
import time

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path

from tenure import Client

SERVICE = os.environ["SERVICE"]
client = Client(timeout=int(os.environ["CLIENT_TIMEOUT_MS"]) / 1000, follow_leader=False)


def order(request: HttpRequest, mails: bool) -> HttpResponse:
    key, value = request.headers["Idempotency-Key"], secrets.token_hex(8)
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO effects VALUES (%s, %s, %s)", [SERVICE, key, value])
    if mails:
        client.once(f"{SERVICE}-mail", key, lambda: None, join=False)
    time.sleep(int(request.GET["hold"]) / 1000)
    return JsonResponse({"value": value}, status=201)


urlpatterns = [path("orders", order, {"mails": False}), path("mail", order, {"mails": True})]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": os.environ["PGDATABASE"],
            "OPTIONS": {"pool": {"min_size": 1, "max_size": 12}},
        }
    },
    MIDDLEWARE=["tenure.django.middleware.Idempotency"],
    TENURE_IDEMPOTENCY={
        "service": SERVICE,
        "client": client,
        "principal": lambda _: "ada",
        "fallback": os.environ["FALLBACK"] == "on" and {"limit": int(os.environ["FALLBACK_LIMIT"])},
    },
)
application = get_wsgi_application()
