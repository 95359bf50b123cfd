"""The site of django_existing.py, where authentication needs an attribute that a middleware sets.
test_setups.py runs it."""

import sys
from typing import Any
from unittest import mock

import django_setup

# isort: split
from django.test import TransactionTestCase, override_settings
from django.test.runner import DiscoverRunner
from rest_framework.authentication import SessionAuthentication, TokenAuthentication
from rest_framework.authtoken.models import Token
from rest_framework.response import Response

import django_existing as site
from tenure.testing import ClusterTestCase


def set_tenant(get_response: Any) -> Any:
    def middleware(request: Any) -> Any:
        request.tenant = "acme"
        return get_response(request)

    return middleware


class TenantTokens(TokenAuthentication):
    def authenticate(self, request: Any) -> Any:
        return request.tenant and super().authenticate(request)


def tenants_error(_: Exception, context: Any) -> Any:
    return Response(context["request"].tenant, 401)


@override_settings(
    ROOT_URLCONF=site.__name__, MIDDLEWARE=[*django_setup.PLAIN, f"{__name__}.set_tenant"]
)
class TenantTests(ClusterTestCase, TransactionTestCase):
    setUp = site.WrapperTests.setUp
    post, log_in = site.WrapperTests.post, site.WrapperTests.log_in

    @mock.patch.object(site.Orders, "authentication_classes", (TenantTokens, SessionAuthentication))
    def test_two_tokens_with_one_cookie(self) -> None:
        self.log_in()
        ada, bob = (f"Token {Token.objects.create(user=it).key}" for it in (self.ada, self.bob))
        with self.assertLogs("tenure") as logged:
            sent = [self.post(), self.post(), *(self.post(authorization=it) for it in (ada, bob))]
        assert [it.status_code for it in sent] == [201, 201, 401, 401]
        assert sent[0].text == sent[1].text
        assert sum("use tenure.django.middleware" in it for it in logged.output) == 1

    @mock.patch.object(site.Orders, "get_exception_handler", mock.Mock(return_value=tenants_error))
    def test_an_exception_handler(self) -> None:
        response = self.post()
        assert (response.status_code, response.json) == (401, "acme")
        assert self.post(authorization="Token wrong").json["code"] == "unauthenticated"


if __name__ == "__main__":
    sys.exit(DiscoverRunner(interactive=False).run_tests(["__main__"]))
