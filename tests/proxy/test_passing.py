"""Requests that no route covers behave as without the proxy."""

import hashlib
import os
import socket
import threading

import pytest

from harness.waiting import wait_for
from rig import Upstream, ask, read_answer


@pytest.fixture
def proxy(start):
    return start("--single-tenant", "--path=/pay")


def read_until(connection, end):
    read = b""
    while not read.endswith(end):
        read += (byte := connection.recv(1))
        assert byte, read
    return read


def test_fields_pass_in_their_order_but_for_those_of_the_connection(proxy, upstream):
    sent = [("set-cookie", "a=1"), ("set-cookie", "b=2"), ("connection", "x-own"), ("x-own", "1")]
    upstream.handler = lambda exchange: exchange.answer(headers=sent)
    trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    answer = proxy.raw(
        b"POST /other/%2f?a=+%20 HTTP/1.1\r\nHost: shop.example\r\nX-A: 1\r\nX-A: 2\r\n"
        b"Connection: x-hop\r\nX-Hop: 1\r\nKeep-Alive: timeout=5\r\nForwarded: for=192.0.2.1\r\n"
        b"Tenure-Token: 9\r\nTenure_Took_Over: true\r\ntraceparent: " + trace.encode() + b"\r\n"
        b"Content-Length: 2\r\n\r\nhi"
    )
    [seen] = upstream.seen
    assert (seen.target, seen.body) == ("/other/%2f?a=+%20", b"hi")
    assert {name: seen.headers.get_all(name) for name in seen.headers} == {
        "host": ["shop.example"],
        "x-a": ["1", "2"],
        "forwarded": ["for=192.0.2.1", "for=127.0.0.1"],
        "traceparent": [trace],
        "content-length": ["2"],
    }
    assert (answer.headers.get_all("set-cookie"), answer.headers["x-own"]) == (["a=1", "b=2"], None)


def test_a_response_is_streamed(proxy, upstream):
    heard = threading.Event()

    def events(exchange):
        exchange.wfile.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\none\r\n")
        heard.wait()
        exchange.wfile.write(b"3\r\ntwo\r\n0\r\n\r\n")

    upstream.handler = events
    with proxy.connect() as connection:
        connection.sendall(b"GET /pay/events HTTP/1.1\r\nHost: a\r\n\r\n")
        read_until(connection, b"one")
        heard.set()
        assert b"two" in read_until(connection, b"0\r\n\r\n")


@pytest.mark.parametrize("method", ["PUT", "GET"])
def test_a_large_upload_arrives_whole(proxy, upstream, method):
    chunks = [os.urandom(1 << 20)] * 8
    assert ask(proxy.address, method, "/files", iter(chunks)).status == 200
    assert (
        hashlib.sha256(upstream.seen[0].body).digest() == hashlib.sha256(b"".join(chunks)).digest()
    )


def test_an_upgrade_joins_the_connections_and_a_drain_waits_for_them(proxy, upstream):
    def echo(exchange):
        exchange.wfile.write(
            b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        exchange.wfile.write(exchange.rfile.readline().upper())

    upstream.handler = echo
    with proxy.connect() as connection:
        head = (
            b"GET /ws HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket"
        )
        connection.sendall(head + b"\r\n\r\n")
        assert b"upgrade: websocket" in read_until(connection, b"\r\n\r\n")
        proxy.process.terminate()
        wait_for(lambda: ask(proxy.admin, "GET", "/readyz").status == 503)
        connection.sendall(b"ping\n")
        assert read_until(connection, b"\n") == b"PING\n"
        connection.shutdown(socket.SHUT_WR)
        assert proxy.process.wait() == 0
    assert upstream.seen[0].headers["upgrade"] == "websocket"


def test_no_tunnel_of_http_2_is_opened(proxy, upstream):
    ask(proxy.address, "GET", "/", headers={"connection": "upgrade", "upgrade": "h2c"})
    assert "upgrade" not in upstream.seen[0].headers


@pytest.mark.parametrize("path", [b"/pay", b"/other"])
def test_an_expectation_is_answered(proxy, upstream, path):
    with proxy.connect() as connection:
        fields = b"Host: a\r\nIdempotency-Key: k\r\nExpect: 100-continue\r\nContent-Length: 2"
        connection.sendall(b"POST %s HTTP/1.1\r\n%s\r\n\r\n" % (path, fields))
        assert read_until(connection, b"\r\n\r\n").startswith(b"HTTP/1.1 100")
        connection.sendall(b"hi")
        assert (read_answer(connection).status, upstream.seen[0].body) == (200, b"hi")


def test_head_and_http_1_0(proxy):
    assert ask(proxy.address, "HEAD", "/").headers["content-length"] == "14"
    assert proxy.raw(b"GET / HTTP/1.0\r\n\r\n").body == b'{"id": "ch_1"}'
    assert proxy.raw(b"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n").status == 200


def test_only_the_upstream_is_reached(proxy, upstream):
    with Upstream() as other:
        host = other.url.removeprefix("http://").encode()
        assert (
            proxy.raw(b"GET http://%s/x HTTP/1.1\r\nHost: %s\r\n\r\n" % (host, host)).status == 200
        )
        assert proxy.raw(b"CONNECT %s HTTP/1.1\r\n\r\n" % host).code == "target_invalid"
        assert (other.seen, [seen.target for seen in upstream.seen]) == ([], ["/x"])


def test_no_spelling_of_a_covered_request_slips_past(proxy, upstream):
    paths = [
        "//pay",
        "/./pay",
        "/%70ay",
        "/x/../pay",
        "/PAY/",
        "/pay;a",
        "http://a/pay",
        "/pay.json",
        "/index.php/pay",
        "/public/index.php/pay",
    ]
    for line in [*(f"POST {path}" for path in paths), "post /pay"]:
        assert proxy.raw(f"{line} HTTP/1.1\r\nHost: a\r\n\r\n".encode()).code == "key_missing", line
    assert not upstream.seen


@pytest.mark.parametrize(
    ("gateway", "forwarded"),
    [
        ({}, ['for=127.0.0.1;proto=http;host="shop"']),
        ({"x-forwarded-proto": "https"}, None),
        ({"x-forwarded-ssl": "on"}, None),
        ({"x-forwarded-for": "192.0.2.1"}, None),
        ({"x-forwarded-host": "shop.example"}, None),
        ({"forwarded": "proto=https"}, ["proto=https", "for=127.0.0.1"]),
    ],
)
def test_a_gateway_is_not_contradicted(proxy, upstream, gateway, forwarded):
    """Rack prefers the last values in `Forwarded` to all other fields."""
    proxy.post(headers={"host": "shop", **gateway})
    [seen] = upstream.seen
    assert seen.headers.get_all("forwarded") == forwarded
    assert {name: seen.headers[name] for name in gateway} == gateway


@pytest.mark.parametrize("path", [b"/pay", b"/other"])
def test_a_target_arrives_as_it_was_sent(proxy, upstream, path):
    ends = [b'?ids=["7"]', b"?plain=%22", b"/<a>`?b=<1>%3C", b"?q=caf\xe9", b"?q={a|b}^\\"]
    body = b'GET /?" HTTP/1.1\r\n\r\n' * 5000
    head = b"POST %s HTTP/1.1\r\nHost: a\r\nIdempotency-Key: %d\r\nContent-Length: %d\r\n\r\n"
    with proxy.connect() as connection:
        for key, end in enumerate(ends):
            connection.sendall(head % (path + end, key, len(body)) + body)
            assert read_answer(connection).status == 200
    assert [seen.target.encode("latin-1") for seen in upstream.seen] == [path + end for end in ends]
    assert all(seen.body == body for seen in upstream.seen)


@pytest.mark.parametrize("path", ["/pay", "/other"])
def test_a_connection_whose_body_may_be_unread_is_not_used_again(proxy, upstream, path):
    def refuses_and_closes_later(exchange):
        if "authorization" in exchange.headers:
            return False
        exchange.answer(401)
        exchange.rfile.readline()
        exchange.close_connection = True
        return True

    upstream.before_body = refuses_and_closes_later
    assert proxy.post(path).status == 401
    assert proxy.post(path, headers={"authorization": "a"}).status == 200


def test_an_answer_that_comes_before_the_end_of_an_upload_is_passed_on(start, upstream):
    def refuses_and_closes(exchange):
        exchange.answer(401)
        exchange.close_connection = True
        return True

    upstream.before_body = refuses_and_closes
    proxy = start("--single-tenant", "--max-body=8000000")
    assert {proxy.post(body=bytes(8_000_000)).status for _ in range(10)} == {401}


@pytest.mark.parametrize(("size", "is_passed"), [(60_000, True), (70_000, False)])
def test_a_head_passes_only_within_its_limit(proxy, upstream, size, is_passed):
    answer = proxy.raw(b"GET /other HTTP/1.1\r\nHost: a\r\nX-A: " + b"a" * size + b"\r\n\r\n")
    # The upstream has a limit of its own.
    is_refused = answer.status == 431 and "server" not in answer.headers
    assert (is_refused, len(upstream.seen)) == (not is_passed, int(is_passed))
