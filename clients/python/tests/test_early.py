"""Tests of ``return_early``, beyond the scenarios that all clients share."""

import asyncio
import math
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest

from conftest import PACKAGE
from tenure import (
    AsyncClient,
    Client,
    Event,
    InvalidArgument,
    NotRecorded,
    RecordComplete,
    RecordInProgress,
    Replayed,
    Unavailable,
    current_lease,
)
from tenure.testing import Cluster
from tenure.wsgi import Idempotency, Options

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(manual_time=True) as started:
        yield started


@pytest.fixture
def client(node: Cluster) -> Iterator[Client]:
    with node.client(timeout=60, send_timeout=60) as made:
        yield made
        node.clear_faults()


def hold_completes(node: Cluster, **on: str) -> None:
    node.answer("no_leader", "complete", times=10**6, **on)


def returns_early(node: Cluster, client: Client, key: str, **options: Any) -> bool:
    """Only a call that waits for its complete learns that the record was stolen."""
    node.steal("s", key, "complete")
    try:
        client.once("s", key, **{"fn": lambda: 1, "return_early": True, **options})
    except NotRecorded:
        return False
    return True


def test_a_failure_after_the_return_is_logged_and_counted(
    node: Cluster, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    events: list[Event] = []
    with node.client(observer=events.append) as client:
        assert returns_early(node, client, key, lease=600)
    assert client.early_return_failures == 1
    assert [event.what for event in events] == ["lost"]
    assert "may run again" in caplog.text


@pytest.mark.parametrize(("lease", "left"), [(600, 299), (1.9, 0.99)])
def test_a_call_waits_if_little_of_its_lease_is_left(
    node: Cluster, client: Client, key: str, lease: float, left: float
) -> None:
    def action() -> None:
        held = current_lease()
        assert held is not None
        vars(held._holding.time).update(lease=lease, left=lambda: left)

    assert not returns_early(node, client, key, fn=action, lease=600)


@pytest.mark.parametrize(
    "options", [{"shrink": str}, {"max_hold": 1e-9}], ids=["shrink", "max_hold"]
)
def test_a_call_waits_with(node: Cluster, client: Client, key: str, options: Any) -> None:
    assert not returns_early(node, client, key, **options)


def test_a_call_waits_after_shutdown(node: Cluster, client: Client, key: str) -> None:
    assert not returns_early(node, client, key, fn=client.shutdown)


def test_pending_results_are_limited_in_number(
    node: Cluster, client: Client, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._internal.lease.pending.MAX_AGE", math.inf)
    monkeypatch.setattr("tenure._internal.lease.pending.MAX_RESULTS", 3)
    hold_completes(node, scope=key)
    double = client.once(key, str, lease=600, return_early=True)(lambda number: 2 * number)
    assert list(map(double, range(3))) == [0, 2, 4]
    assert not returns_early(node, client, key)


def test_a_result_is_sent_without_time_for_retries(node: Cluster, key: str) -> None:
    with node.client(record_within=0) as client:
        client.once("s", key, lambda: 1, return_early=True)
        assert client.once("s", key, lambda: 2) == Replayed(1)
    assert client.early_return_failures == 0


def test_an_enclosing_call_keeps_its_timeout(node: Cluster, client: Client, key: str) -> None:
    hold_completes(node, scope=key)
    with client.lease("s", key) as lease:
        client.once(key, "inner", lambda: 1, lease=600, return_early=True)
        with pytest.raises(Unavailable, match="inner call"):
            lease.complete(timeout=0.05)
    assert isinstance(client.get("s", key), RecordInProgress)
    node.clear_faults()
    client.close()
    assert isinstance(client.get("s", key), RecordComplete)


@pytest.mark.anyio
async def test_a_cancelled_lock_is_released_after_the_inner_result(node: Cluster, key: str) -> None:
    async def block() -> None:
        async with client.lock("s", key, lease=600):
            await client.once(key, "inner", lambda: asyncio.sleep(0), lease=600, return_early=True)
            asyncio.get_running_loop().call_soon(task.cancel)

    hold_completes(node, scope=key)
    async with AsyncClient(node.endpoints, close_timeout=60) as client:
        task = asyncio.ensure_future(block())
        await asyncio.wait([task])
        record = await client.get("s", key)
        node.clear_faults()
        assert (task.cancelled(), type(record)) == (True, RecordInProgress)
        async with client.lock("s", key, timeout=60):
            assert isinstance(await client.get(key, "inner"), RecordComplete)


def test_a_refused_response_keeps_its_status(node: Cluster, client: Client, key: str) -> None:
    def app(_: Any, start: Any) -> list[bytes]:
        start("201 Created", [])
        return [b"made"]

    def post() -> bytes:
        request = {"REQUEST_METHOD": "POST", "HTTP_IDEMPOTENCY_KEY": key}
        return b"".join(middleware(request, lambda *_: None))

    middleware = Idempotency(
        app, client, "shop", lambda _: "ada", Options(return_early=True, lease=600)
    )
    node.answer("payload_too_large", "complete", key=key)
    assert post() == b"made"
    assert b"got status 201" in post()
    assert client.early_return_failures == 1


@pytest.mark.parametrize("is_at_exit", [False, True])
def test_a_normal_exit_records_the_result(
    node: Cluster, client: Client, key: str, is_at_exit: bool
) -> None:
    program = f"""
import atexit
def call():
    client.once("s", "{key}", lambda: 1, return_early=True)
if {is_at_exit}:
    atexit.register(call)  # It runs after the client's own handler.
import tenure
client = tenure.Client("{node.endpoints[0]}")
# The manager's thread cannot start during the exit.
client.lease("other", "{key}")._enter()
if not {is_at_exit}:
    call()
"""
    node.answer("no_leader", "complete", key=key, times=3)
    subprocess.run([sys.executable, "-c", program], cwd=PACKAGE / "src", check=True, timeout=120)
    assert client.once("s", key, lambda: 2) == Replayed(1)


def test_the_option_is_a_boolean(client: Client) -> None:
    with pytest.raises(InvalidArgument, match="return_early"):
        client.once("s", "k", lambda: 1, return_early="false")  # type: ignore[call-overload]
