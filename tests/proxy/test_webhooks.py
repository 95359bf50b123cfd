"""Signed deliveries. Stripe, GitHub and Standard Webhooks sign with their own libraries."""

import base64
import hmac
import json
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest
import standardwebhooks
import stripe

from harness.waiting import wait_for
from rig import ask

SECRET, OTHER = (f"whsec_{base64.b64encode(bytes([n]) * 32).decode()}" for n in (251, 2))
OCTOKIT = """
import { sign } from "@octokit/webhooks-methods";
console.log(await sign(process.argv[1], process.argv[2]));
"""


def by_stripe(secret, _event, body, at):
    return {"stripe-signature": stripe.WebhookSignature.generate_signature_header(body, secret, at)}


def by_standard(secret, event, body, at):
    signed = standardwebhooks.Webhook(secret).sign(event, datetime.fromtimestamp(at, UTC), body)
    return {"webhook-id": event, "webhook-timestamp": at, "webhook-signature": f"v1a,AAAA {signed}"}


def by_github(secret, event, body, _at):
    command = ["node", "--input-type=module", "--eval", OCTOKIT, secret, body]
    signed = subprocess.check_output(command, cwd=Path(__file__).parents[2] / "clients/typescript")
    return {"x-hub-signature-256": signed.strip(), "x-github-delivery": event}


def by_slack(secret, _event, body, at):
    signed = hmac.digest(secret.encode(), f"v0:{at}:{body}".encode(), "sha256")
    return {"x-slack-request-timestamp": at, "x-slack-signature": f"v0={signed.hex()}"}


def by_shopify(secret, event, body, _at):
    signed = hmac.digest(secret.encode(), body.encode(), "sha256")
    return {"x-shopify-hmac-sha256": base64.b64encode(signed), "x-shopify-event-id": event}


SENDERS = {
    "stripe": by_stripe,
    "standard": by_standard,
    "github": by_github,
    "slack": by_slack,
    "shopify": by_shopify,
}


def deliver(proxy, sender="stripe", event="evt_1", secret=SECRET, age=0, path="/hook", **more):
    body = json.dumps({"id": event, "event_id": event, "note": "é", **more}, ensure_ascii=False)
    headers = SENDERS[sender](secret, event, body, int(time.time()) - age)
    return proxy.post(path, None, body.encode(), headers)


@pytest.fixture
def secrets(tmp_path):
    (tmp_path / "whsec").write_text(f"{SECRET}\n")
    return tmp_path / "whsec"


@pytest.fixture
def receive(start, secrets):
    return lambda sender="stripe", *flags: start(
        "--webhook", sender, "--secret-file", secrets, *flags
    )


@pytest.mark.parametrize("sender", SENDERS)
def test_a_forged_delivery_does_not_use_up_the_key(receive, upstream, sender):
    proxy = receive(sender)
    assert deliver(proxy, sender, secret=OTHER).code == "signature_invalid"
    assert proxy.post("/hook", body=b'{"id": "evt_1"}').code == "signature_invalid"
    assert not upstream.seen
    assert not deliver(proxy, sender).replayed
    assert deliver(proxy, sender, attempt=2).replayed
    assert deliver(proxy, sender, secret=OTHER).code == "signature_invalid"
    assert not deliver(proxy, sender, "evt_2").replayed
    assert [json.loads(seen.body)["id"] for seen in upstream.seen] == ["evt_1", "evt_2"]
    assert 'requests_total{route="/",outcome="signature_invalid"} 3' in proxy.metrics()
    wait_for(lambda: proxy.log.read_text().count("signature_invalid") == 3)


@pytest.mark.parametrize("sender", ["stripe", "standard", "slack"])
def test_a_signature_of_another_time_is_refused(receive, upstream, sender):
    proxy = receive(sender)
    assert deliver(proxy, sender, age=400).code == "signature_expired"
    assert deliver(proxy, sender, age=-400).code == "signature_expired"
    assert not upstream.seen
    assert deliver(proxy, sender, age=200).status == 200


def test_the_id_of_a_standard_delivery_is_signed(receive):
    headers = by_standard(SECRET, "evt_1", "{}", int(time.time())) | {"webhook-id": "evt_2"}
    assert receive("standard").post("/", None, b"{}", headers).code == "signature_invalid"


@pytest.mark.parametrize("status", [302, 400, 404, 500])
def test_only_a_success_is_stored(receive, upstream, status):
    proxy = receive()
    upstream.handler = lambda exchange: exchange.answer(status if len(upstream.seen) == 1 else 202)
    assert [deliver(proxy).status for _ in range(3)] == [status, 202, 202]
    assert len(upstream.seen) == 2


def test_a_duplicate_is_not_acknowledged_before_the_result(receive, upstream):
    done = threading.Event()
    upstream.handler = lambda exchange: done.wait() and exchange.answer()
    proxy, impatient = receive(), receive("stripe", "--wait=100ms")
    with ThreadPoolExecutor() as threads:
        first = threads.submit(deliver, proxy)
        wait_for(lambda: upstream.seen)
        second = threads.submit(deliver, proxy)
        refused, waited = deliver(impatient), not second.done()
        done.set()
    assert (refused.code, waited) == ("in_progress", True)
    assert (first.result().replayed, second.result().replayed) == (False, True)


@pytest.mark.parametrize(("size", "headers"), [(2 << 20, []), (9, [("content-encoding", "gzip")])])
def test_a_delivery_is_acknowledged_without_its_response(receive, upstream, size, headers):
    upstream.handler = lambda exchange: exchange.answer(200, bytes(size), headers)
    proxy = receive()
    assert [deliver(proxy).status, deliver(proxy).status, len(upstream.seen)] == [200, 200, 1]


def test_one_event_runs_on_each_of_its_routes(start, upstream, secrets):
    route = '[[route]]\npath = "/{}"\nwebhook = "stripe"\nsecret_file = "whsec"\n'
    secrets.with_name("proxy.toml").write_text(route.format("a") + route.format("b"))
    proxy = start("--config", secrets.with_name("proxy.toml"))
    replayed = [deliver(proxy, path=path).replayed for path in ("/a", "/b", "/a/", "//B")]
    assert (replayed, len(upstream.seen)) == ([False, False, True, True], 2)


@pytest.mark.parametrize("size", [9, 2 << 20])
def test_an_event_for_a_second_path_of_its_route_is_refused(receive, upstream, size):
    upstream.handler = lambda exchange: exchange.answer(200, bytes(size))
    proxy = receive()
    assert deliver(proxy, path="/hooks/billing").status == 200
    assert deliver(proxy, path="/hooks/shipping").code == "ran_elsewhere"
    wait_for(lambda: "Give each endpoint its own route" in proxy.log.read_text())
    replay = deliver(proxy, path="/Hooks//billing/?attempt=2")
    assert (replay.replayed, replay.headers["tenure-path"], len(upstream.seen)) == (True, None, 1)


def test_only_a_request_that_cannot_carry_an_event_needs_no_signature(receive, upstream):
    proxy, event = receive("stripe", "--path=/hook", "--methods=POST"), '{"id": "evt_1"}'
    unsigned = [("DELETE", None), ("DELETE", event), ("PUT", event), ("GET", event), ("X", event)]
    for method, body in unsigned:
        assert ask(proxy.address, method, "/hook", body).code == "signature_invalid", method
    assert not upstream.seen
    for method, path in [
        ("GET", "/hook"),
        ("HEAD", "/hook"),
        ("OPTIONS", "/hook"),
        ("DELETE", "/a"),
    ]:
        assert ask(proxy.address, method, path).status == 200
    signature = by_stripe(SECRET, "", event, int(time.time()))
    assert ask(proxy.address, "DELETE", "/hook", event, signature).status == 200


def test_the_proxy_answers_slacks_check_of_its_certificate(receive, upstream):
    answer = receive("slack").post("/", None, b"token=a&ssl_check=1")
    assert (answer.status, answer.body, upstream.seen) == (200, b"", [])
    assert receive("stripe").post("/", None, b"ssl_check=1").code == "signature_invalid"


def test_a_standard_secret_may_have_unused_bits(receive, secrets):
    secret = f"whsec_{'a' * 42}b="
    secrets.write_text(secret)
    assert deliver(receive("standard"), "standard", secret=secret).status == 200


def test_secrets_are_rotated_by_a_reload_and_never_logged(receive, secrets):
    proxy = receive()
    secrets.write_bytes(f"\ufeff{SECRET} \r\n\r\n{OTHER}".encode())
    proxy.process.send_signal(signal.SIGHUP)
    wait_for(lambda: deliver(proxy, secret=OTHER).status == 200)
    assert deliver(proxy).replayed
    secrets.write_text("sk_live_wrong")
    proxy.process.send_signal(signal.SIGHUP)
    wait_for(lambda: "keeping the previous settings" in proxy.log.read_text())
    assert deliver(proxy, secret=OTHER).replayed
    assert not any(text in proxy.log.read_text() for text in (SECRET, "sk_live", "evt_1"))


@pytest.mark.parametrize("name", ["sha1", "sha256", "sha512"])
def test_a_plain_hmac_with_its_key_in_the_body(receive, upstream, name):
    flags = ["--signature-header=X-Sig", "--signature-encoding=base64", "--key-json=/order/id"]
    proxy = receive("hmac", f"--signature-hash={name}", *flags)

    def send(order):
        body = json.dumps({"order": order}).encode()
        signed = base64.b64encode(hmac.digest(SECRET.encode(), body, name))
        return proxy.post("/", None, body, {"x-sig": signed})

    assert [send({"id": n}).replayed for n in (2**63, 2**63 + 1, 2**63)] == [False, False, True]
    for order in [{}, {"id": None}, {"id": 1.5}, {"id": 2**70}, {"id": " "}, {"id": "x" * 256}]:
        assert send(order).code == "key_missing"
    assert send({"id": "é/1"}).status == 200
    assert upstream.seen[-1].headers["tenure-record"].endswith("/%C3%A9%2F1")
    assert send({"id": 1, "note": "x" * (1 << 20)}).code == "body_too_large"
    assert len(upstream.seen) == 3


@pytest.mark.parametrize(
    "rest",
    [
        b"200 OK\r\ncontent-length: 9\r\n\r\n",
        b"200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n",
        b"200 OK\r\ncontent-length: 3000000\r\n\r\nok",
        b"500 Error\r\ncontent-length: 9\r\n\r\n",
    ],
)
def test_a_response_that_breaks_off_is_never_acknowledged(receive, upstream, rest):
    def first_dies(exchange):
        if exchange.headers["tenure-took-over"]:
            exchange.answer(202)
        else:
            exchange.wfile.write(b"HTTP/1.1 " + rest)
            exchange.die()

    upstream.handler = first_dies
    proxy = receive("stripe", "--wait=0s")
    assert deliver(proxy).status >= 500
    assert deliver(proxy).code == "in_progress", "the upstream may still run"
    proxy = receive("stripe", "--lease=1s")
    wait_for(lambda: deliver(proxy, event="evt_2").status == 202)


def test_the_fields_of_svix_are_standard(receive):
    proxy, standard = receive("standard"), by_standard(SECRET, "evt_1", "{}", int(time.time()))
    svix = {name.replace("webhook", "svix"): value for name, value in standard.items()}
    assert proxy.post("/", None, b"{}", svix).status == 200
    assert proxy.post("/", None, b"{}", standard).replayed
    assert proxy.post("/", None, b"{}", svix | {"webhook-id": "unsigned"}).replayed


def test_a_large_push_runs_for_each_hook_of_github(receive, upstream):
    body = bytes(6_000_000)
    signed = "sha256=" + hmac.digest(SECRET.encode(), body, "sha256").hex()
    headers = {"x-hub-signature-256": signed, "x-github-delivery": "d"}
    for flags, replayed in [([], True), (["--separate-by=X-GitHub-Hook-ID"], False)]:
        proxy = receive("github", *flags)
        answers = [proxy.post("/", None, body, headers | {"x-github-hook-id": n}) for n in "121"]
        assert [answer.replayed for answer in answers] == [False, replayed, True]
    assert [len(seen.body) for seen in upstream.seen] == [len(body)] * 3


def test_each_event_and_topic_of_a_shopify_order_runs(receive):
    proxy, order = receive("shopify"), '{"id": 7}'
    for event, topic in [("a", "orders/paid"), ("a", "orders/updated"), ("b", "orders/updated")]:
        headers = by_shopify(SECRET, event, order, 0) | {"x-shopify-topic": topic}
        assert [proxy.post("/", None, order, headers).replayed for _ in "ab"] == [False, True]


def test_what_slack_sends_without_an_event_id_runs(receive, upstream):
    proxy = receive("slack")
    bodies = ['{"type": "url_verification", "challenge": "c"}', "trigger_id=1", "trigger_id=2"]
    for body in bodies * 2:
        assert (
            proxy.post("/", None, body, by_slack(SECRET, "", body, int(time.time()))).status == 200
        )
    assert [seen.body.decode() for seen in upstream.seen] == bodies


def test_only_the_id_of_a_body_is_parsed(receive):
    body = '{"cut": "\\ud83d", "deep": ' + "[" * 200 + "]" * 200 + ', "id": "evt_1"}'
    assert (
        receive().post("/", None, body, by_stripe(SECRET, "", body, int(time.time()))).status == 200
    )


def test_a_byte_order_mark_does_not_hide_the_id(receive):
    body = '\ufeff{"id": "evt_1"}'
    headers = by_stripe(SECRET, "", body, int(time.time()))
    assert receive().post("/", None, body.encode(), headers).status == 200


def test_each_path_of_a_pattern_is_an_endpoint(receive):
    proxy = receive("stripe", "--path=/hooks/{shop}")
    assert [deliver(proxy, path=f"/hooks/{shop}").replayed for shop in "aba"] == [
        False,
        False,
        True,
    ]
    assert proxy.post("/index.php/hooks/a").code == "signature_invalid"


def test_no_reading_of_a_path_skips_a_signature(start, upstream, secrets, tmp_path):
    (tmp_path / "other").write_text(OTHER)
    (tmp_path / "proxy.toml").write_text(f"""route = [
      {{ path = "/webhook.php", webhook = "stripe", secret_file = "{secrets}" }},
      {{ path = "/same", webhook = "stripe", secret_file = "{secrets}" }},
      {{ path = "/other", webhook = "stripe", secret_file = "other" }},
      {{ path = "/orders", single_tenant = true }},
    ]""")
    proxy = start("--config", tmp_path / "proxy.toml")
    assert proxy.post("/webhook.php/orders/paid").status == 400
    for secret in (SECRET, OTHER):
        assert deliver(proxy, secret=secret, path="/webhook.php/other").code == "signature_invalid"
    assert not upstream.seen
    for path in ("/webhook.php/orders/paid", "/webhook.php/same"):
        assert deliver(proxy, path=path).status == 200
    assert (proxy.post("/index.php/orders").status, len(upstream.seen)) == (200, 3)
