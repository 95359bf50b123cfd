"""The site of django_setup.py with tokens, CORS, a cart and an upload. test_setups.py runs it."""

import sys
import uuid
from typing import Any
from unittest import mock

import django_setup

# isort: split
import werkzeug.test
from django.contrib.auth.models import Group, User
from django.contrib.sessions.middleware import SessionMiddleware
from django.http import HttpResponse
from django.test import TransactionTestCase, override_settings
from django.test.runner import DiscoverRunner
from django.urls import path
from rest_framework.authentication import SessionAuthentication, TokenAuthentication
from rest_framework.authtoken.models import Token
from rest_framework.permissions import IsAuthenticated
from rest_framework.response import Response
from rest_framework.views import APIView

import manual
from tenure.testing import ClusterTestCase

ORIGINS = ["https://a.example", "https://b.example"]
uploads: list[bytes] = []


class Orders(APIView):
    authentication_classes = (TokenAuthentication, SessionAuthentication)
    permission_classes = (IsAuthenticated,)

    def post(self, request: Any) -> Any:
        return Response([request.data["item"], uuid.uuid4().hex], 201)


def checkout(request: Any) -> Any:
    Group.objects.create(name=uuid.uuid4().hex)
    request.session["cart"] = []
    if "save" in request.GET:
        request.session.save()
    return HttpResponse(status=int(request.GET.get("status", 201)))


def upload(request: Any) -> Any:
    uploads.extend(file.read() for file in request.FILES.values())
    return HttpResponse(status=201)


urlpatterns = [path("api", Orders.as_view()), path("checkout", checkout), path("orders", upload)]


@override_settings(
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["corsheaders.middleware.CorsMiddleware", *django_setup.PLAIN],
    CORS_ALLOWED_ORIGINS=ORIGINS,
    CSRF_TRUSTED_ORIGINS=ORIGINS,
    CORS_EXPOSE_HEADERS=["Retry-After"],
)
class WrapperTests(ClusterTestCase, TransactionTestCase):
    def setUp(self) -> None:
        self.browser = werkzeug.test.Client(manual.run(django_setup.WRAPPER).application)
        self.ada, self.bob = (User.objects.create(username=name) for name in ("ada", "bob"))

    def post(self, item: str = "book", **headers: str) -> Any:
        form = {"item": item, "csrfmiddlewaretoken": "c" * 32}
        headers["Idempotency-Key"] = "k"
        return self.browser.post("/api", data=form, headers=headers, buffered=True)

    def log_in(self) -> None:
        self.client.force_login(self.ada)
        self.browser.set_cookie("sessionid", self.client.cookies["sessionid"].value)
        self.browser.set_cookie("csrftoken", "c" * 32)

    def test_a_token_names_the_principal(self) -> None:
        ada, bob = (f"Token {Token.objects.create(user=it).key}" for it in (self.ada, self.bob))
        first, retry, other = (self.post(authorization=it).json for it in (ada, ada, bob))
        assert first == retry != other
        Token.objects.all().delete()
        assert [self.post(authorization=ada).status_code, self.post().status_code] == [401, 401]

    def test_a_session_with_its_csrf_token_in_the_form(self) -> None:
        self.log_in()
        first = self.post().json
        assert (first[0], self.post().json) == ("book", first)

    def test_replays_and_refusals_have_cors_headers(self) -> None:
        self.log_in()
        for item, origin, status in zip(("book", "book", "piano"), ORIGINS * 2, (201, 201, 422)):
            response = self.post(item, origin=origin)
            assert response.status_code == status
            assert response.headers.getlist("Access-Control-Allow-Origin") == [origin]
            assert response.headers.getlist("Access-Control-Expose-Headers") == ["Retry-After"]
        stranger = self.post("piano", origin="https://c.example")
        assert "Access-Control-Allow-Origin" not in stranger.headers


@override_settings(ROOT_URLCONF=__name__)
class ReceiptTests(ClusterTestCase, TransactionTestCase):
    def test_a_session_commits_with_the_receipt_only_if_the_view_saves_it(self) -> None:
        self.client.force_login(User.objects.create(username="ada"))
        for query, orders, cart in (("", 1, [7]), ("save", 2, []), ("save&status=500", 2, [7])):
            session, key = self.client.session, {"Idempotency-Key": uuid.uuid4().hex}
            session["cart"] = [7]
            session.save()
            # As if the worker had died after its commit.
            with mock.patch.object(SessionMiddleware, "process_response", side_effect=SystemExit):
                with self.assertRaises(SystemExit):  # noqa: PT027
                    self.client.post(f"/checkout?{query}", headers=key)
            self.client.post(f"/checkout?{query}", headers=key)
            assert (Group.objects.count(), self.client.session["cart"]) == (orders, cart)

    def test_three_sends_repeat_an_upload(self) -> None:
        django_setup.OrderTests.test_order(self)
        assert uploads == [b"logo", b"logo"]


if __name__ == "__main__":
    sys.exit(DiscoverRunner(interactive=False).run_tests(["__main__"]))
