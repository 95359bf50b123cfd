"""The fallback's two rules: a short outage fails no request, and a long one ties nothing up."""

import asyncio
import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster import PATIENCE
from orders import Orders, serving
from scripted import LOST, UNSENT, Node, respond
from tenure import Unavailable, current_lease
from test_fallback import refusal
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]
PROBE = "/v1/scopes/{}.probe/keys/probe"
ONE_PLACE = {"timeout": 0.05, "limit": 1, "cooldown": 3600}


class Outage:
    def __init__(self) -> None:
        self.node = Node()

    def begin(self, orders: Orders, answer: Any = UNSENT) -> None:
        self._probe = PROBE.format(orders.name)
        for path in ("/v1/acquire", self._probe):
            self.node.answers[path] = lambda: answer

    def end(self) -> None:
        self.node.answers.update(Node().answers)
        self.node.answers[self._probe] = lambda: respond(404, {"code": "absent"})


@pytest.fixture
def outage(monkeypatch: pytest.MonkeyPatch) -> Iterator[Outage]:
    monkeypatch.setattr("tenure._internal.idempotency.outage.PROBE_EVERY", 0.02)
    made = Outage()
    yield made
    made.end()


async def until(condition: Callable[[], object]) -> None:
    async def poll() -> None:
        while not condition():  # noqa: ASYNC110 - another thread changes it
            await asyncio.sleep(0.005)

    await asyncio.wait_for(poll(), PATIENCE)


def breaker(orders: Orders) -> Any:
    return orders.served._gate.breaker


async def test_a_request_beyond_the_limit_waits_for_a_place(engine: Any, outage: Outage) -> None:
    client = outage.node.async_client(timeout=3600)
    async with serving(engine, client, fallback=ONE_PLACE) as orders:
        outage.begin(orders)
        async with orders.running("a"):
            waiting = asyncio.gather(*(orders.post(key=key) for key in "bcd"))
            await until(lambda: len(breaker(orders).places._queue) == 3)
            assert await orders.post(key="a") == (503, "too_many_running")
        assert (await waiting, client.fallbacks) == ([(201, 1)] * 3, 4)


@pytest.mark.parametrize("cooldown", [0, 3600])
async def test_a_request_beyond_the_limit_waits_for_the_cluster(
    engine: Any, outage: Outage, cooldown: int
) -> None:
    client, fallback = outage.node.async_client(timeout=3600), {**ONE_PLACE, "cooldown": cooldown}
    async with serving(engine, client, fallback=fallback) as orders:
        outage.begin(orders, LOST)
        async with orders.running("a"):
            breaker(orders)._retry_at -= 1
            waiting = asyncio.ensure_future(orders.post(key="b"))
            await until(lambda: breaker(orders).places._queue)
            outage.end()
            assert (await waiting, client.fallbacks) == ((201, 1), 1)
    sent = [(send.path, json.loads(send.body)) for send in outage.node.sends if send.body]
    own = [(path, body.get("attempt")) for path, body in sent if body["key"] == "b"]
    assert len({attempt for path, attempt in own if path == "/v1/acquire"}) == 1
    paths = [path for path, _ in own]
    assert "/v1/withdraw" not in paths[: paths.index("/v1/complete")]


async def test_an_outage_may_end_just_as_a_request_gives_up_on_it(
    engine: Any, outage: Outage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failed(*args: Any) -> None:
        note_failure(*args)
        outage.end()
        breaker(orders)._outage.is_over = True

    client = outage.node.async_client(timeout=3600)
    async with serving(engine, client, fallback={**ONE_PLACE, "cooldown": 0}) as orders:
        outage.begin(orders)
        async with orders.running("a"):
            note_failure = breaker(orders).failed
            monkeypatch.setattr(breaker(orders), "failed", failed)
            assert await orders.post(key="b") == (201, 1)


async def test_a_full_cluster_makes_no_request_wait(engine: Any, outage: Outage) -> None:
    client = outage.node.async_client(timeout=3600)
    async with serving(engine, client, fallback=ONE_PLACE) as orders:
        outage.begin(orders, refusal(507, "storage_full"))
        async with orders.running("a"):
            assert await orders.post(key="b") == (503, "too_many_running")


async def test_a_long_outage_fails_fast_until_a_probe_succeeds(engine: Any, outage: Outage) -> None:
    async def mail(_: Any, **options: Any) -> Any:
        before = node.count("/v1/acquire")
        try:
            await mailer.once("mail", 1, lambda: asyncio.sleep(0), join=False, **options)
        except Unavailable:
            return "tried" if node.count("/v1/acquire") > before else "refused"
        return current_lease() and "sent"

    node = outage.node
    client, mailer = node.async_client(timeout=0.1), node.async_client(timeout=3600)
    async with mailer, serving(engine, client, fallback=ONE_PLACE) as orders:
        outage.begin(orders)
        async with orders.running("a"):
            await until(lambda: breaker(orders).is_cut_off(client._cluster))
            client._cluster.timeout = 3600
            assert await orders.post(key="b") == (503, "too_many_running")
        assert await orders.post(mail, "c") == (201, "refused")
        assert await orders.post(lambda tx: mail(tx, timeout=1), "d") == (201, "tried")
        assert await mail(None, timeout=1) == "tried"
        outage.end()
        await until(lambda: not breaker(orders).is_cut_off(client._cluster))
        assert await orders.post(mail, "e") == (201, "sent")


async def test_a_short_outage_lets_an_inner_call_wait(engine: Any, outage: Outage) -> None:
    async def mail(_: Any) -> Any:
        return (await client.once("mail", 1, lambda: asyncio.sleep(0, 7), join=False)).value

    client = outage.node.async_client(timeout=3600)
    async with serving(engine, client, fallback=ONE_PLACE) as orders:
        outage.begin(orders)
        request = asyncio.ensure_future(orders.post(mail))
        await until(lambda: outage.node.count(PROBE.format(orders.name)) > 3)
        outage.end()
        assert (await request, client.fallbacks) == ((201, 7), 1)
