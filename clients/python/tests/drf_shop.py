"""A Django REST Framework service with whole-request receipts, and its tests. It has its own
settings, so test_requests.py runs it as a program."""

import asyncio
import contextlib
import os
import sys
import threading
import uuid
from typing import Any
from unittest import mock

import django
from django.conf import settings

from tenure import Client, ReceiptError, current_lease, receipts
from tenure.idempotency import scope_of

client = Client()
DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ["TENURE_TEST_POSTGRESQL_PORT"],
    "NAME": "tenure",
    "USER": "tenure",
}
settings.configure(
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    LOGGING_CONFIG=None,
    DATABASES={"default": DATABASE, "audit": {"ENGINE": "django.db.backends.sqlite3"}},
    INSTALLED_APPS=[
        "django.contrib.auth",
        "django.contrib.contenttypes",
        "rest_framework.authtoken",
        "tenure.django",
    ],
    MIDDLEWARE=["tenure.django.middleware.Idempotency"],
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": [
            "rest_framework.authentication.SessionAuthentication",
            "rest_framework.authentication.TokenAuthentication",
        ]
    },
    TENURE_IDEMPOTENCY={
        "service": "shop",
        "client": client,
        "principal": "tenure.django.principals.drf_user",
        "response_limit": 100,
        "store": lambda reply: (
            reply.status < 500 and reply.status != 401 and b"declined" not in reply.body
        ),
    },
)
django.setup()

from django.contrib.auth.models import Group, User
from django.core.handlers.asgi import ASGIHandler
from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.http import HttpResponse, StreamingHttpResponse
from django.test import TransactionTestCase
from django.test.runner import DiscoverRunner
from rest_framework import routers, serializers, viewsets
from rest_framework.authentication import TokenAuthentication
from rest_framework.authtoken.models import Token
from rest_framework.exceptions import PermissionDenied
from rest_framework.response import Response

from tenure.django.models import Receipt
from tenure.django.principals import drf_user


class Groups(viewsets.ModelViewSet):
    class Serializer(serializers.ModelSerializer):
        class Meta:
            model = Group
            fields = ("id", "name")

    queryset = Group.objects.all()
    serializer_class = Serializer

    def create(self, request: Any) -> Any:
        return self.then(super().create(request))

    @staticmethod
    def then(response: Any) -> Any:
        return response


router = routers.SimpleRouter()
router.register("groups", Groups)
urlpatterns = router.urls


def own_receipt(response: Any) -> Any:
    lease = current_lease()
    assert lease is not None
    lease.transaction(connection, bool)
    return response


class Requests(TransactionTestCase):
    databases = "__all__"

    def setUp(self) -> None:
        assert not Receipt.objects.exists(), "an earlier test has left receipts"
        self.user, self.key = User.objects.create(username="ada"), uuid.uuid4().hex
        self.headers = {"authorization": f"Token {Token.objects.create(user=self.user)}"}
        self.client = self.client_class(enforce_csrf_checks=True, raise_request_exception=False)

    def post(self, then: Any = Groups.then, name: str = "staff") -> Any:
        headers = {**self.headers, "idempotency-key": self.key}
        with mock.patch.object(Groups, "then", staticmethod(then)):
            return self.client.post("/groups/", {"name": name}, "application/json", headers=headers)

    def forget(self) -> None:
        """As if the worker had died between the commit and the complete."""
        assert client.erase(scope_of("shop", self.user.pk), self.key).deleted == 1

    def test_the_migration_matches_the_model_and_adopts_a_table(self) -> None:
        call_command("makemigrations", "tenure", check=True, dry_run=True, verbosity=0)
        self.post()
        call_command("migrate", "tenure", "zero", verbosity=0)
        call_command("migrate", "tenure", verbosity=0)
        assert Receipt.objects.count() == 1

    def test_a_retry_gets_the_201_and_not_a_validation_error(self) -> None:
        first = self.post(own_receipt)
        self.forget()
        assert self.post(name="other").status_code == 422
        for retry in (self.post(), self.post()):
            assert (retry.status_code, retry.json()) == (201, first.json())
            assert retry["idempotent-replayed"] == "true"
        assert (Group.objects.count(), Receipt.objects.count()) == (1, 2)

    def test_a_4xx_commits_what_it_would_without_a_key(self) -> None:
        assert self.post(lambda _: own_receipt(Response("no", 402))).status_code == 402
        self.forget()
        assert (self.post().status_code, Group.objects.count()) == (402, 1)

    def test_a_raised_4xx_rolls_back_only_under_atomic_requests(self) -> None:
        for is_atomic in (True, False):
            self.key += "2"
            with mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=is_atomic):
                assert self.post(mock.Mock(side_effect=PermissionDenied)).status_code == 403
            assert Group.objects.exists() != is_atomic

    def test_a_4xx_after_a_caught_database_error(self) -> None:
        def conflict(*_: Any) -> Any:
            with contextlib.suppress(IntegrityError):
                User.objects.create(username="ada")
            return Response("taken", 409)

        # The view's first write would commit without a key, but cannot.
        assert (self.post(conflict).status_code, Group.objects.count()) == (500, 0)
        with mock.patch.object(Groups, "create", conflict):
            assert self.post().status_code == 409

    def test_a_write_through_a_second_connection_is_refused(self) -> None:
        def escape(response: Any) -> Any:
            with contextlib.closing(connection.copy()) as second, contextlib.suppress(ReceiptError):
                second.cursor().execute("INSERT INTO auth_group (name) VALUES ('outside')")
            return response

        assert (self.post(escape).status_code, Group.objects.count()) == (500, 0)

    def test_what_is_not_stored_rolls_back(self) -> None:
        def rolled_back(response: Any) -> Any:
            transaction.set_rollback(True)
            return response

        cases: list[tuple[Any, int, bytes]] = [
            (lambda _: Response("later", 503), 503, b"later"),
            (lambda _: 1 / 0, 500, b"Server Error"),
            (lambda _: StreamingHttpResponse(str(1 / n) for n in (1, 0)), 500, b"Server Error"),
            (lambda _: Response("x" * 100), 500, b"response limit"),
            (lambda _: Response("declined"), 500, b"store hook"),
            (rolled_back, 500, b"after a rollback"),
        ]
        for is_atomic in (False, True):
            with mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=is_atomic):
                for then, status, words in cases:
                    response = self.post(then)
                    assert (response.status_code, words in response.content) == (status, True)
                    assert not Group.objects.exists()
        streamed = self.post(lambda _: StreamingHttpResponse("ab"))
        assert (streamed.getvalue(), self.post().content) == (b"ab", b"ab")

    def test_the_view_may_roll_back_its_own_savepoint(self) -> None:
        def then(response: Any) -> Any:
            with transaction.atomic():
                transaction.set_rollback(True)
            return response

        with mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True):
            assert (self.post(then).status_code, Group.objects.count()) == (201, 1)

    def test_a_write_to_another_database_is_reported(self) -> None:
        with self.assertLogs("tenure") as logged:
            self.post(lambda _: Response(Group.objects.using("audit").create().pk))
        assert "another database, audit" in logged.output[0]

    def test_without_a_user_the_response_is_that_of_drf(self) -> None:
        for self.headers, detail in (
            ({}, "not provided"),
            ({"authorization": "Token x"}, "Invalid"),
        ):
            response = self.post()
            assert (response.status_code, detail in response.json()["detail"]) == (403, True)
        assert not Group.objects.exists()

    def configure(self, **options: Any) -> None:
        changed = self.settings(TENURE_IDEMPOTENCY={**settings.TENURE_IDEMPOTENCY, **options})
        changed.enable()
        self.addCleanup(changed.disable)
        self.client.handler.load_middleware()

    def test_a_view_can_keep_its_writes_with_a_4xx(self) -> None:
        def refuse(_: Any) -> Any:
            receipts.keep_writes()
            return Response("no", status)

        for status, counts in ((500, (0, 0)), (401, (1, 0)), (403, (2, 1)), (403, (2, 1))):
            assert self.post(refuse, str(status)).status_code == status
            assert (Group.objects.count(), Receipt.objects.count()) == counts

    def test_a_request_is_authenticated_once(self) -> None:
        nonces = ["valid once"]

        class Signed(TokenAuthentication):
            def authenticate(self, request: Any) -> Any:
                request.nonce = request._request.signed = nonces.pop()
                return super().authenticate(request)

        def check(_: Any, request: Any) -> None:
            assert isinstance(request.successful_authenticator, Signed)
            assert request.nonce == request._request.signed == "valid once"
            assert request.user == request._request.user == request.auth.user == self.user

        with mock.patch.multiple(Groups, authentication_classes=[Signed], check_permissions=check):
            assert self.post().status_code == 201

    def test_tenants_do_not_share_responses(self) -> None:
        tenant: Any
        self.configure(principal=lambda request: drf_user(request, tenant=tenant))
        tenants: list[Any] = [None, "a", lambda _: "b"]
        for tenant in tenants:
            assert self.post(name=type(tenant).__name__).status_code == 201
        self.forget()

    def test_an_exception_handler_that_reports_success(self) -> None:
        def undone(_: Any) -> None:
            with transaction.atomic():
                Group.objects.create(name="undone")
                raise KeyError

        with mock.patch.object(Groups, "get_exception_handler", return_value=lambda *_: Response()):
            assert (self.post(undone).status_code, Group.objects.count()) == (500, 0)
            assert (self.post(lambda _: 1 / 0).status_code, Group.objects.count()) == (500, 0)
            self.configure(rollback_on_error=False)
            assert (self.post(lambda _: 1 / 0).status_code, Group.objects.count()) == (200, 1)
        self.configure(rollback_on_error=None)
        self.key += "2"
        redirect = mock.Mock(return_value=HttpResponse(status=302))
        with mock.patch.dict(globals(), handler500=redirect):
            response = self.post(lambda _: 1 / 0, "other")
        assert (redirect.called, response.status_code, Group.objects.count()) == (True, 500, 1)

    def test_an_exception_handler_may_redirect_if_nothing_was_written(self) -> None:
        def redirect(*_: Any) -> Any:
            transaction.set_rollback(True)
            return Response(status=302)

        view = {"perform_create": mock.Mock(side_effect=KeyError)}
        with mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True):
            with mock.patch.multiple(Groups, **view, get_exception_handler=lambda _: redirect):
                assert self.post().status_code == 302

    def test_a_joined_once_follows_the_request_and_its_savepoints(self) -> None:
        def write(response: Any) -> Any:
            client.once(self.key, 1, lambda: Group.objects.create(name="joined").pk, join=True)
            return response

        def twice(response: Any) -> Any:
            with contextlib.suppress(KeyError), transaction.atomic():
                raise write(KeyError())
            return write(response)

        assert self.post(lambda _: write(Response(status=503))).status_code == 503
        assert self.post(twice).status_code == 201
        assert client.once(self.key, 1, int).value == Group.objects.get(name="joined").pk

    def test_an_outer_transaction_is_refused(self) -> None:
        with transaction.atomic():
            assert "already open" in str(self.post().exc_info[1])

    def test_a_disconnect_under_asgi_does_not_roll_back(self) -> None:
        begun, cancelled = threading.Event(), threading.Event()
        fields = {**self.headers, "idempotency-key": self.key, "content-type": "application/json"}
        body = b'{"name": "staff"}'
        fields["content-length"] = str(len(body))
        scope: Any = {"type": "http", "method": "POST", "path": "/groups/"}
        scope["headers"] = [(name.encode(), value.encode()) for name, value in fields.items()]
        unread = [{"type": "http.request", "body": body}]

        def slow(response: Any) -> Any:
            begun.set()
            assert cancelled.wait(60)
            return response

        async def receive() -> Any:
            if unread:
                return unread.pop()
            await asyncio.to_thread(begun.wait, 60)
            return {"type": "http.disconnect"}

        async def get_response(handler: Any, request: Any) -> Any:
            try:
                return await handler.get_response_async(request)
            finally:
                cancelled.set()

        with mock.patch.object(Groups, "then", staticmethod(slow)):
            with mock.patch.object(ASGIHandler, "run_get_response", get_response):
                asyncio.run(ASGIHandler()(scope, receive, mock.AsyncMock()))
        assert (Group.objects.count(), self.post()["idempotent-replayed"]) == (1, "true")

    async def test_it_works_under_asgi(self) -> None:
        headers = {**self.headers, "idempotency-key": self.key}
        for replayed in (None, "true"):
            response = await self.async_client.post("/groups/", {"name": "a"}, headers=headers)
            assert (response.status_code, response.get("idempotent-replayed")) == (201, replayed)


if __name__ == "__main__":
    sys.exit(DiscoverRunner(interactive=False).run_tests([__name__]))
