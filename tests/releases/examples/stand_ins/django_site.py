"""Serves a view with the Django settings in a file, and sends one request twice."""

import runpy
import sys
import uuid
from importlib import import_module

import django
from django.conf import settings
from django.core.management import call_command
from django.http import HttpResponse
from django.test import Client
from django.urls import path

own = {
    "INSTALLED_APPS": ["django.contrib.auth", "django.contrib.contenttypes"],
    "MIDDLEWARE": [],
    "DATABASES": {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}},
    "ALLOWED_HOSTS": ["testserver"],
    "ROOT_URLCONF": __name__,
    "REST_FRAMEWORK": {"DEFAULT_AUTHENTICATION_CLASSES": [f"{__name__}.Everyone"]},
}
settings.configure(**{k: v for k, v in runpy.run_path(sys.argv[1], own).items() if k.isupper()})
django.setup()
call_command("migrate")


class Everyone:
    def authenticate(self, _: object) -> tuple[object, None]:
        return django.contrib.auth.get_user_model()(pk=1), None


# The module reads the settings when it is imported.
api_view = import_module("rest_framework.decorators").api_view
order = api_view(["POST"])(lambda _: HttpResponse(str(uuid.uuid4()), status=201))
urlpatterns = [path("orders", order)]
first, second = (Client().post("/orders", headers={"Idempotency-Key": "1"}) for _ in range(2))
assert (first.status_code, second.content) == (201, first.content), (first, second)
