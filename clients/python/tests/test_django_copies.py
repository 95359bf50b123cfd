"""A Django view behind a plain wrapper can copy and serialize the head of its request."""

import copy
import gc
import json
from collections.abc import Iterator
from typing import Any

import pytest
import werkzeug.test
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.test import override_settings
from django.urls import path

import services  # noqa: F401 - it configures Django
from scripted import Node
from tenure import asgi, wsgi
from tenure._internal.idempotency import reports
from test_request_task import post


def view(request: Any) -> Any:
    copy.deepcopy(getattr(request, "scope", None))
    json.dumps({name: it for name, it in request.META.items() if not name.startswith(SERVERS)})
    return HttpResponse(status=201)


SERVERS = ("wsgi.", "werkzeug.")
urlpatterns = [path("", view)]


@pytest.fixture(autouse=True)
def _site() -> Iterator[None]:
    with override_settings(ROOT_URLCONF=__name__):
        yield


def test_wsgi() -> None:
    before = set(reports._holdings)
    with Node().client() as client:
        site = werkzeug.test.Client(wsgi.Idempotency(get_wsgi_application(), client, "s", id))
        for key in "abc":
            response = site.post("/", headers={"Idempotency-Key": key}, buffered=True)
            assert response.status_code == 201
    # Only the thread's last lease is still referenced.
    gc.collect()
    assert len(set(reports._holdings) - before) <= 1


@pytest.mark.anyio
async def test_asgi() -> None:
    async with Node().async_client() as client:
        assert await post(asgi.Idempotency(get_asgi_application(), client, "s", id)) == 201
