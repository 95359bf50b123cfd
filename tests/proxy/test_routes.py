"""The settings of a route, and which answers it stores."""

import json
import socket
import threading

import pytest

from harness.waiting import wait_for
from rig import ask

PROBLEM = {"content-type": "application/problem+json; charset=utf-8"}
IN_PROGRESS = json.dumps({"type": "urn:tenure:problem:in_progress", "retryable": True}).encode()
ROUTES = """
[[route]]
path = "/orders"
single_tenant = true
optional = true
key_header = "X-Request-Key"

[[route]]
path = "/orders/{id}/pay"
single_tenant = true
key_header = "X-Request-Key"

[[route]]
path = "/orders/{id}/pay/preview"
pass_through = true
"""


def test_try_again_is_not_stored(start, upstream):
    proxy = start("--single-tenant", "--unstored-statuses=423,429", "--unstored-locations=/login")
    cases = [
        (500, {}, b"", "told"),
        (408, {}, b"", "told"),
        (419, {}, b"", "told"),
        (409, {"retry-after": "1"}, b"", "told"),
        (409, PROBLEM, IN_PROGRESS, "told"),
        (423, {}, b"", "told"),
        (302, {"location": "/login?next=/pay"}, b"", "told"),
        # Rack and Laravel redirect to whole URLs.
        (303, {"location": "https://shop.example/login"}, b"", "told"),
        (307, {"location": "/login"}, b"", "fresh"),
        (429, {"retry-after": "1"}, b"", "fresh"),
        (409, PROBLEM, IN_PROGRESS.replace(b"true", b"false"), "replayed"),
        (302, {"location": "https://shop.example?from=/login"}, b"", "replayed"),
        (201, {"location": "/logins/7"}, b"", "replayed"),
    ]
    upstream.handler = lambda exchange: exchange.answer(status, body, headers.items())
    for key, (status, headers, body, expected) in enumerate(cases, 1):
        first, retry = proxy.post(key=key), proxy.post(key=key)
        assert (first.status, first.body, retry.status) == (status, body, status)
        ran = "told" if upstream.seen[-1].headers["tenure-took-over"] else "fresh"
        assert ("replayed" if retry.replayed else ran) == expected, (status, headers)


def test_each_endpoint_has_its_settings(start, upstream, tmp_path):
    (tmp_path / "proxy.toml").write_text(ROUTES)
    proxy = start("--config", tmp_path / "proxy.toml")
    for path in ["/orders/7/pay", "/orders/a%2Fb/pay", "/index.php/orders/7/pay"]:
        refused = proxy.post(path)
        assert (refused.code, b"x-request-key" in refused.body) == ("key_missing", True)
    assert (proxy.post("/orders/7").status, len(upstream.seen)) == (200, 1)
    covered = {"/orders/7": True, "/orders/7/pay": True, "/orders/7/pay/preview": False}
    for path, is_covered in covered.items():
        answers = [proxy.post(path, headers={"x-request-key": path}) for _ in "ab"]
        assert [answer.replayed for answer in answers] == [False, is_covered]


def test_virtual_hosts_can_have_separate_keys(start):
    proxy = start("--principal-header=X-User", "--separate-by=Host")
    answers = [proxy.post(headers={"host": host, "x-user": "1"}) for host in "abA"]
    assert [answer.replayed for answer in answers] == [False, False, True]
    assert proxy.post(headers={"x-user": ""}).code == "no_principal"


def test_a_response_is_replayed_only_under_its_host_name(start, upstream):
    proxy, [first, other] = start("--single-tenant"), ({"host": host} for host in "ab")
    assert proxy.post(headers=first).status == 200
    assert proxy.post(headers=other).code == "ran_elsewhere"
    wait_for(lambda: "set any_host" in proxy.log.read_text())
    replay = start("--single-tenant", "--any-host").post(headers=other)
    assert (replay.replayed, replay.headers["tenure-host"], len(upstream.seen)) == (True, None, 1)


@pytest.mark.parametrize("prefix", ["login", "shop.example/login"])
def test_a_location_needs_no_scheme_and_no_first_slash(start, upstream, prefix):
    proxy = start("--single-tenant", f"--unstored-locations={prefix}")
    upstream.handler = lambda it: it.answer(
        302, b"", [("location", f"https://shop.example{it.path}")]
    )
    for path, is_stored in [("/login", False), ("/orders/login", True)]:
        assert [proxy.post(path, path).replayed for _ in "ab"] == [False, is_stored]


def test_a_browser_can_read_a_refusal(start):
    proxy, page = start("--single-tenant"), {"origin": "https://app.example"}
    assert "access-control-allow-origin" not in proxy.post(headers=page).headers
    reused, missing = proxy.post(body=b"1", headers=page), proxy.post(key=None, headers=page)
    for refused in (reused, missing):
        assert refused.headers["access-control-allow-origin"] == page["origin"]
        assert refused.headers["access-control-expose-headers"] == "Retry-After"
    assert reused.headers["access-control-allow-credentials"] == "true"
    assert "access-control-allow-credentials" not in missing.headers, "it had no preflight"


@pytest.mark.parametrize("stays", [True, False])
def test_a_large_response_is_done_only_at_its_end(start, upstream, stays):
    proxy, goes_on = start("--single-tenant"), threading.Event()

    def large(exchange):
        exchange.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % (2 << 20))
        goes_on.wait(30)
        exchange.wfile.write(bytes((2 << 20) - 1) + b"!")

    upstream.handler = large
    with proxy.connect() as connection:
        connection.sendall(b"POST /pay HTTP/1.1\r\nIdempotency-Key: k\r\n\r\n")
        assert connection.recv(1000).startswith(b"HTTP/1.1 200")
        assert proxy.post(body=b"").code == "in_progress"
        if stays:
            goes_on.set()
            wait_for(lambda: connection.recv(2 << 20).endswith(b"!"))
            assert proxy.post(body=b"").code == "response_not_kept"
    goes_on.set()
    wait_for(lambda: proxy.post(body=b"").code == "response_not_kept")


def test_a_running_request_names_its_route_in_the_holder(start, cluster, upstream, tmp_path):
    (tmp_path / "proxy.toml").write_text(ROUTES)
    proxy = start("--config", tmp_path / "proxy.toml")
    holders = []

    def list_holders(exchange):
        listed = ask(cluster.endpoints[0], "GET", "/v1/records?state=in_progress")
        records = json.loads(listed.body)["records"]
        holders.extend(record["holder"] for record in records if record["key"] == "named")
        exchange.answer()

    upstream.handler = list_holders
    proxy.post("/orders/secret/pay", headers={"X-Request-Key": "named", "X-Request-Id": "0123abcd"})
    process = f"{socket.gethostname()}:{proxy.process.pid}"
    assert holders == [process + " | POST /orders/{id}/pay 0123abcd"]
