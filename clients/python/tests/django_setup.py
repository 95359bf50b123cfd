"""A Django site with the README's setup, and its tests. It has its own settings, so test_setups.py
runs it as a program."""

import contextlib
import io
import os
import sys
import uuid
from functools import partial
from typing import Any

import django
import werkzeug.test
from django.conf import settings

import manual

WRAPPER = manual.example("django_wsgi")
[RECEIPTS] = manual.blocks(manual.README, "Django")
PLAIN = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
given = manual.run(
    RECEIPTS + manual.DJANGO_SETTINGS,
    INSTALLED_APPS=[f"django.contrib.{it}" for it in ("auth", "contenttypes", "sessions")],
    MIDDLEWARE=list(PLAIN),
    three_sends=manual.three_sends,
)
given.INSTALLED_APPS += ["rest_framework.authtoken"]
DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ["TENURE_TEST_POSTGRESQL_PORT"],
    "NAME": "tenure",
    "USER": "tenure",
    "TEST": {"NAME": f"setup_{uuid.uuid4().hex}"},
}
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["localhost"],
    ROOT_URLCONF=__name__,
    LOGGING_CONFIG=None,
    DATABASES={"default": DATABASE},
    **{name: it for name, it in vars(given).items() if name.isupper()},
)
django.setup()

from django.contrib.auth.models import Group, User
from django.core import mail
from django.db import connections, transaction
from django.http import HttpResponse
from django.test import TransactionTestCase, override_settings
from django.test.runner import DiscoverRunner
from django.urls import path

from tenure.testing import ClusterTestCase


def order(request: Any) -> Any:
    """A group stands for an order, and a mail for a task."""
    flaw, name = getattr(settings, "FLAW", None), uuid.uuid4().hex
    if flaw == "second connection":
        with contextlib.closing(connections["default"].copy("second")) as second:
            second.cursor().execute("INSERT INTO auth_group (name) VALUES (%s)", [name])
    else:
        Group.objects.create(name=name)
    queue = partial(mail.send_mail, "Thanks", name, "shop@example.org", ["ada@example.org"])
    if flaw == "early task":
        queue()
    else:
        transaction.on_commit(queue)
    return HttpResponse(name, status=201)


urlpatterns = [path("orders", order)]
OrderTests = manual.run(
    manual.DJANGO_TEST,
    **globals(),
    BytesIO=io.BytesIO,
    Order=Group,
    send_three_times=manual.three_sends.send_three_times,
).OrderTests


class SetupTests(ClusterTestCase, TransactionTestCase):
    def test_three_sends_find_what_escapes(self) -> None:
        for flaw in ("second connection", "early task"):
            with self.subTest(flaw), override_settings(FLAW=flaw):
                User.objects.all().delete()
                with self.assertRaisesRegex(AssertionError, "escaped"):  # noqa: PT027
                    OrderTests.test_order(self)

    @override_settings(MIDDLEWARE=PLAIN)
    def test_the_wrapper_protects_only_a_users_keyed_request(self) -> None:
        def orders(**headers: str) -> int:
            sent = (browser.post("/orders", headers=headers, buffered=True) for _ in range(2))
            return len({response.text for response in sent})

        browser = werkzeug.test.Client(manual.run(WRAPPER).application)
        assert orders(idempotency_key="anonymous") == 2
        self.client.force_login(User.objects.create(username="ada"))
        browser.set_cookie("sessionid", self.client.cookies["sessionid"].value)
        assert (orders(), orders(idempotency_key="k"), Group.objects.count()) == (2, 1, 5)


if __name__ == "__main__":
    sys.exit(DiscoverRunner(interactive=False).run_tests(["__main__"]))
