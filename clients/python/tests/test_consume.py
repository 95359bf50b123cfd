"""Tests of ``consume`` beyond the shared scenarios in tests/clients."""

import asyncio
import os
import pickle
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

from tenure import (
    AlreadyInProgress,
    AsyncClient,
    Consumed,
    Held,
    InvalidArgument,
    LeaseLost,
    ReceiptError,
    RetryLater,
    StorageFull,
    current_lease,
    receipts,
)

if TYPE_CHECKING:
    from tenure.testing import Cluster

RAN = Consumed(ran=True, recorded=True)


def lease() -> Held:
    held = current_lease()
    assert held is not None
    return held


def test_an_error_that_wraps_the_loss_of_its_lease_runs_again(tenure_cluster: Cluster) -> None:
    runs = []

    def action() -> None:
        runs.append(lease().may_have_run)
        if len(runs) == 1:
            client.abandon("s", "k", lease().token)
            assert lease().lost.wait(60)  # type: ignore[attr-defined]
            try:
                lease().check()
            except LeaseLost as lost:
                raise RuntimeError("the handler has failed") from lost

    with tenure_cluster.client() as client:
        assert client.consume("s", "k", action, lease=1.5) == RAN
    assert runs == [False, True]


def test_the_errors_of_nested_calls_pass_through(tenure_cluster: Cluster) -> None:
    with tenure_cluster.client() as client:
        client.acquire("inner", "k")
        with pytest.raises(AlreadyInProgress):
            client.consume("s", "k", lambda: client.once("inner", "k", print))
        with pytest.raises(LeaseLost):
            client.consume("s", "k", lambda: client.complete("inner", "k", 10**9))
        assert client.consume("s", "k", print) == RAN


def test_an_action_that_has_not_run_is_not_done(tenure_cluster: Cluster) -> None:
    async def action() -> None:
        raise AssertionError

    with tenure_cluster.client() as client:
        with pytest.raises(TypeError, match="has not run"):
            client.consume("s", "k", action)
        assert client.consume("s", "k", print) == RAN


@pytest.mark.parametrize("key", ["", "a\nb", "x" * 256, "x" * 9_000_000, None], ids=range(5))
def test_an_invalid_key_is_named(tenure_cluster: Cluster, key: Any) -> None:
    with tenure_cluster.client() as client, pytest.raises(InvalidArgument) as raised:
        client.consume("s", key, print, wait=60)
    assert raised.value.field == "key"


def test_a_receipt_that_has_not_committed_fails_the_call(
    tenure_cluster: Cluster, tmp_path: Path
) -> None:
    engine = create_engine(f"sqlite:///{tmp_path}/db")
    with engine.begin() as db:
        for statement in receipts.schema("sqlite"):
            db.execute(text(statement))
    with tenure_cluster.client() as client, Session(engine) as session:
        session.execute(text("DELETE FROM tenure_receipts"))
        with pytest.raises(ReceiptError, match="still open"):
            client.consume("s", "k", lambda: lease().transaction(session, bool, join=True))
        session.rollback()
        seen = []
        assert client.consume("s", "k", lambda: seen.append(lease().may_have_run), wait=0) == RAN
        assert seen == [True]
    engine.dispose()


DJANGO = """
import django, pytest, tenure, unittest
from django.conf import settings
from django.db import connection, transaction

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
django.setup()
from django.test import TestCase

client = tenure.Client()
with connection.cursor() as cursor:
    for statement in tenure.receipts.schema("sqlite"):
        cursor.execute(statement)

def action():
    with transaction.atomic():
        tenure.current_lease().transaction(connection, bool, join=True)

with transaction.atomic(), pytest.raises(tenure.InvalidArgument, match="inside a transaction"):
    client.consume("s", "k", action)
assert isinstance(client.get("s", "k"), tenure.Absent)
assert client.consume("s", "k", action) == tenure.Consumed(True, True)

class Test(TestCase):
    def test(self):
        assert client.consume("s", "in a test", action) == tenure.Consumed(True, True)

unittest.main()
"""


def test_a_transaction_of_django_must_be_inside_the_action(
    tenure_cluster: Cluster, tmp_path: Path
) -> None:
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}
    environment["TENURE_ENDPOINTS"] = tenure_cluster.endpoints[0]
    subprocess.run([sys.executable, "-c", DJANGO], cwd=tmp_path, env=environment, check=True)


def test_a_refusal_is_logged_at_once_and_once_per_scope(
    tenure_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    with tenure_cluster.client() as client:
        client.acquire("held", "k")
        tenure_cluster.answer("storage_full", "acquire", scope="full", times=2)
        for scope in ("held", "full", "full"):
            with pytest.raises(RetryLater) as raised:
                client.consume(scope, "k", print, wait=0)
    assert [line.split(":")[0] for line in caplog.messages] == ["a message in full is waiting"]
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.delay, type(copy.cause)) == (5, StorageFull)


def test_a_held_message_is_logged_after_a_while(
    tenure_cluster: Cluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure.consuming.LOG_INTERVAL", 0)
    with tenure_cluster.client() as client:
        client.acquire("held", "k")
        with pytest.raises(RetryLater):
            client.consume("held", "k", print, wait=0)
    assert "a message in held is waiting: held by" in caplog.text


def test_a_client_that_was_shut_down_does_not_wait(tenure_cluster: Cluster) -> None:
    async def run() -> None:
        client = AsyncClient(tenure_cluster.endpoints)
        await client.shutdown()
        await client.consume("s", "k", lambda: asyncio.sleep(0))

    with pytest.raises(RetryLater, match="shut down"):
        asyncio.run(run())
