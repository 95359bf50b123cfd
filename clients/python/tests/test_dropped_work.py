"""Calls that could report work as done although it is not, or do it out of order."""

import asyncio
import contextlib
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest

import tenure
from scripted import Node
from tenure import Client, InvalidArgument, LeaseLost, current_lease, receipts


def kinds(outcomes: Any) -> list[str]:
    return [type(outcome).__name__ for outcome in outcomes]


@pytest.mark.parametrize("window", [1, 1024])
def test_no_item_starts_after_one_that_has_failed(
    client: Client, key: str, window: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def apply(price: int) -> None:
        if price in failing:
            raise failing.pop(price)
        lease = current_lease()
        applied.append((price, lease and lease.may_have_run))

    monkeypatch.setattr("tenure.many.WINDOW", window)
    # An action's own error counts, even if it is of the kind that an invalid key has.
    failing, prices = {10: InvalidArgument("of an inner call", "key")}, [5, 10, 20, 20]
    applied: list[object] = []
    first = client.once_many(key, prices, str, apply, independent=False)
    assert (kinds(first), first.committable) == (["Ran", "Failed", "NotStarted", "NotStarted"], 1)
    assert client.once_many(key, prices, str, apply, independent=False).committable == 4
    assert applied == [(5, False), (10, False), (20, False)]


@pytest.mark.parametrize("items", ["", "ab"])
def test_a_sequential_call_must_say_whether_order_matters(items: str) -> None:
    node = Node()
    untyped: Any = node.client()
    with pytest.raises(InvalidArgument, match=r"independent=True.*independent=False") as refused:
        untyped.once_many("s", items, str, str)
    assert (refused.value.field, node.sends) == ("independent", [])


def test_an_item_that_no_delivery_can_help_does_not_stop_the_rest(client: Client, key: str) -> None:
    client.once(key, "reused", str, fingerprint="a" * 16)
    items = ["reused", "None", "x" * 300, "unencodable", "last"]
    outcomes = client.once_many(
        key,
        items,
        str,
        lambda item: object() if item == "unencodable" else None,
        fingerprint=lambda _: "b" * 16,
        independent=False,
    )
    assert kinds(outcomes) == ["Failed", "Failed", "Failed", "Unrecorded", "Ran"]


def test_a_future_is_waited_for() -> None:
    node = Node()
    with node.client() as client, ThreadPoolExecutor(1) as pool:
        with pytest.raises(ZeroDivisionError):
            client.consume("s", "k", lambda: pool.submit(divmod, 1, 0))
        assert node.sends[-1].path == "/v1/release"
        outcome: Any = client.once("s", "k", lambda: pool.submit(int, "7"))
        assert outcome == tenure.Ran(7)


@pytest.mark.anyio
@pytest.mark.parametrize("returns", ["future", "task"])
async def test_asyncio_waits_for_a_future(returns: str) -> None:
    async def start() -> Any:
        return asyncio.create_task(asyncio.to_thread(divmod, 1, 0))

    def submit() -> Any:
        return pool.submit(divmod, 1, 0)

    with ThreadPoolExecutor(1) as pool, pytest.raises(ZeroDivisionError):
        await Node().async_client().consume("s", "k", start if returns == "task" else submit)


@pytest.mark.anyio
async def test_a_future_that_runs_on_keeps_its_lease() -> None:
    def start() -> Any:
        asyncio.get_running_loop().call_soon(call.cancel)
        return running

    node = Node()
    running: Future[None] = Future()
    running.set_running_or_notify_cancel()
    call = asyncio.ensure_future(node.async_client().consume("s", "k", start))
    with pytest.raises(asyncio.CancelledError):
        await call
    with pytest.raises(TypeError, match="pending task"):
        node.client().consume("s", "k", asyncio.Future)
    assert [send.path for send in node.sends] == ["/v1/acquire"] * 2


def test_a_lease_block_that_has_lost_its_lease_raises(client: Client, key: str) -> None:
    with pytest.raises(LeaseLost), client.lease("imports", key):
        client.erase("imports", key, in_progress="delete")


@pytest.mark.anyio
@pytest.mark.parametrize("completes", [False, True])
async def test_an_asyncio_lease_block_raises_unless_its_late_result_is_stored(
    completes: bool,
) -> None:
    with contextlib.nullcontext() if completes else pytest.raises(LeaseLost):
        async with Node().async_client().lease("s", "k") as lease:
            lease._holding.time.give_up()
            if completes:
                await lease.complete()


def test_a_placeholder_is_no_key_for_an_action(client: Client, key: str) -> None:
    calls: list[Any] = [
        lambda: client.once(key, "None", str),
        lambda: client.once(key, lambda: "null")(lambda: 1)(),
        lambda: client.consume(key, "undefined", str),
        lambda: client.lease(key, "[object Object]"),
        lambda: client.acquire(key, "None"),
        lambda: receipts.transaction(None, key, "None", str),
    ]
    for call in calls:
        with pytest.raises(InvalidArgument, match="placeholder"):
            call()
    with client.lock(key, "None"):
        assert isinstance(client.get(key, "None"), tenure.RecordInProgress)


def test_a_decorated_function_with_parameters_needs_a_varying_key() -> None:
    client = Node().client()
    for fingerprint in (None, "a" * 16):
        with pytest.raises(InvalidArgument, match="function of the arguments"):
            client.once("s", "k", fingerprint=fingerprint)(lambda order: order)
    assert client.once("s", "k")(lambda: 1)() == 1
    assert client.once("s", "k")(lambda self: 1)(None) == 1
    assert client.once("s", "k", fingerprint=tenure.fingerprint)(lambda order: order)(2) == 2
