"""The Django REST Framework service of test_outage.py, configured as the manual says."""

import os
import random
import signal
from typing import Any

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.urls import path

DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ["TENURE_TEST_POSTGRESQL_PORT"],
    "NAME": "tenure",
    "USER": "tenure",
    "CONN_MAX_AGE": None,
}
settings.configure(
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": DATABASE},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "tenure.django"],
    MIDDLEWARE=["tenure.django.middleware.Idempotency"],
    REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": [f"{__name__}.Account"]},
    TENURE_IDEMPOTENCY={
        "service": "shop",
        "principal": "tenure.django.principals.drf_user",
        "lease": 1,
        "fallback": {"cooldown": 1},
    },
)
application = get_wsgi_application()

from django.contrib.auth.models import User
from rest_framework.authentication import BaseAuthentication


class Account(BaseAuthentication):
    def authenticate(self, request: Any) -> Any:
        return User(pk=1), None


from rest_framework.response import Response
from rest_framework.views import APIView


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


class Orders(APIView):
    def post(self, request: Any) -> Any:
        row = request.headers["idempotency-key"], random.getrandbits(31)
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO orders VALUES (%s, %s)", row)
        if request.headers["x-die"] == "before-commit":
            die()
        if request.headers["x-die"] == "after-commit":
            transaction.on_commit(die)
        return Response(row[1], 201)


urlpatterns = [path("payments", Orders.as_view())]
