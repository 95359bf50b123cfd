"""Tests of the examples for Celery and Dramatiq, with their workers and brokers in memory."""

from __future__ import annotations

import re
import runpy
from pathlib import Path
from typing import Any, Callable

import dramatiq
import pytest
from celery.contrib.testing.worker import start_worker
from dramatiq.brokers.stub import StubBroker

from cluster import PATIENCE, wait_for
from tenure.testing import Cluster

EXAMPLES = Path(__file__).parents[1] / "examples"


@pytest.fixture
def deliveries(
    tenure_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> Callable[[Any], list[Any]]:
    """Sends one order three times, and another once, whose first worker has died."""
    monkeypatch.setenv("TENURE_ENDPOINTS", ",".join(tenure_cluster.endpoints))
    with tenure_cluster.client() as dead:
        dead.acquire("receipts", "b", lease=600)
    tenure_cluster.lose_answer("complete")
    tries = tenure_cluster.delay(0.001, "acquire", key="b", times=2)

    def deliver(send: Any) -> list[Any]:
        sent = [send(order) for order in "aaab"]
        wait_for(lambda: tenure_cluster.fired(tries) == 2, "the message is delivered again")
        tenure_cluster.advance(601)
        return sent

    return deliver


def receipts(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return sorted(re.findall("the receipt of (.)", capsys.readouterr().out))


def test_celery(deliveries: Any, capsys: pytest.CaptureFixture[str]) -> None:
    example = runpy.run_path(str(EXAMPLES / "celery_receipts.py"))
    example["app"].conf.update(
        broker_url="memory://",
        broker_transport_options={"polling_interval": 0.01},
        result_backend="cache+memory://",
        worker_hijack_root_logger=False,
        worker_prefetch_multiplier=0,
    )
    with example["client"], start_worker(example["app"], perform_ping_check=False):
        sent = deliveries(example["send_receipt"].delay)
        wait_for(lambda: all(one.ready() for one in sent), "all tasks have ended")
        assert [one.result for one in sent] == ["sent a"] * 3 + ["sent b"]
    assert receipts(capsys) == ["a", "b"]


def test_dramatiq(deliveries: Any, capsys: pytest.CaptureFixture[str]) -> None:
    broker = StubBroker()
    broker.emit_after("process_boot")
    dramatiq.set_broker(broker)
    example = runpy.run_path(str(EXAMPLES / "dramatiq_receipts.py"))
    worker = dramatiq.Worker(broker, worker_timeout=50, worker_threads=1)
    worker.start()
    try:
        deliveries(example["send_receipt"].send)
        broker.join("default", timeout=int(PATIENCE * 1000))
        worker.join()
    finally:
        worker.stop()
        example["client"].close()
    assert (receipts(capsys), broker.dead_letters) == (["a", "b"], [])
