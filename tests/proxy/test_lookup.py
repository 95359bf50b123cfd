"""The request with which the proxy looks a caller up."""

import pytest

from rig import Upstream

OVERRIDES = ["X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override", "X_HTTP_Method"]


def respond(exchange):
    exchange.answer(200, b'{"id": 1}', [("tenure-principal", "ada")])


@pytest.fixture
def auth():
    with Upstream() as auth:
        auth.handler = respond
        yield auth


@pytest.fixture
def own_lookup(start, upstream):
    upstream.handler = respond
    return start(f"--auth-url={upstream.url}/users/me", "--auth-json=/id")


def site_of(exchange):
    return exchange.headers["host"], exchange.headers.get_all("x-forwarded-host")


def test_only_the_callers_request_has_its_method_override(own_lookup, upstream):
    assert own_lookup.post(headers=dict.fromkeys(OVERRIDES, "DELETE")).status == 200
    lookup, request = upstream.seen
    assert [lookup.headers[name] for name in OVERRIDES] == [None] * len(OVERRIDES)
    assert [request.headers[name] for name in OVERRIDES] == ["DELETE"] * len(OVERRIDES)


def test_the_upstream_looks_a_caller_up_in_the_requests_site(own_lookup, upstream):
    own_lookup.post(key="a", headers={"Host": "blog.example"})
    assert site_of(upstream.seen[0]) == ("blog.example", ["blog.example"])
    own_lookup.post(key="b", headers={"Host": "inner", "X-Forwarded-Host": "shop.example"})
    assert site_of(upstream.seen[2]) == ("inner", ["shop.example"])


@pytest.mark.parametrize("flags", [[], ["--auth-json=/id"]])
def test_another_service_gets_its_own_host(start, auth, flags):
    sent = {"Host": "inner", "X-Forwarded-Host": "shop.example", OVERRIDES[0]: "DELETE"}
    assert start(f"--auth-url={auth.url}", *flags).post(headers=sent).status == 200
    [lookup] = auth.seen
    assert site_of(lookup) == (auth.url.removeprefix("http://"), ["inner"])
    assert lookup.headers[OVERRIDES[0]] == (None if flags else "DELETE")


def test_forward_authentication_at_the_upstream_gets_its_own_host(start, upstream):
    upstream.handler = respond
    start(f"--auth-url={upstream.url}/auth").post(headers={"Host": "blog.example"})
    assert site_of(upstream.seen[0]) == (upstream.url.removeprefix("http://"), ["blog.example"])
