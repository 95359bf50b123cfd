"""Tests of :mod:`tenure.testing`. They are recipes, too: what production will do one day."""

import threading
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest

from tenure import Acquire, Acquired, Client, LeaseLost, OutcomeUnknown, Ran, Replay, Replayed
from tenure.testing import Cluster

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def worker(tenure_cluster: Cluster) -> Iterator[Client]:
    with tenure_cluster.client() as client:
        yield client


def test_the_worker_dies_after_the_effect_and_before_the_result(
    tenure_cluster: Cluster, worker: Client
) -> None:
    mailbox = []
    # The first worker sends the mail. Nothing is heard of it after that.
    assert isinstance(worker.acquire("mail", "order-1", lease=30), Acquired)
    mailbox.append("order-1")

    tenure_cluster.advance(31)
    acquired = worker.acquire("mail", "order-1")
    assert isinstance(acquired, Acquired)
    if not (acquired.took_over and "order-1" in mailbox):
        mailbox.append("order-1")
    assert mailbox == ["order-1"]


def test_the_answer_of_complete_is_lost(tenure_cluster: Cluster, worker: Client) -> None:
    lost = tenure_cluster.lose_answer("complete", scope="mail")
    assert worker.once("mail", "order-1", lambda: "sent") == Ran("sent")
    assert tenure_cluster.fired(lost) == 1
    assert worker.once("mail", "order-1", lambda: "again") == Replayed("sent")


def test_a_paused_worker_wakes_after_its_lease_was_stolen(
    tenure_cluster: Cluster, worker: Client
) -> None:
    highest = 0

    def write(token: int) -> bool:
        """The sink accepts an effect only if no later holder has had one."""
        nonlocal highest
        accepted, highest = token >= highest, max(token, highest)
        return accepted

    paused = worker.acquire("stock", "item-7", lease=30)
    tenure_cluster.advance(timedelta(seconds=31))
    following = worker.acquire("stock", "item-7")
    assert isinstance(paused, Acquired)
    assert isinstance(following, Acquired)
    assert write(following.token)
    assert not write(paused.token)
    with pytest.raises(LeaseLost):
        worker.complete("stock", "item-7", paused.token)


def test_a_result_expires(tenure_cluster: Cluster, worker: Client) -> None:
    assert worker.once("mail", "order-1", lambda: 1, ttl=3600) == Ran(1)
    tenure_cluster.advance(3590)
    assert worker.once("mail", "order-1", lambda: 2, ttl=3600) == Replayed(1)
    tenure_cluster.advance(11)
    assert worker.once("mail", "order-1", lambda: 2, ttl=3600) == Ran(2)


def test_the_leader_dies_while_duplicates_wait() -> None:
    with Cluster(nodes=3) as cluster, cluster.client() as client:
        held = client.acquire("report", "may", lease=30)
        assert isinstance(held, Acquired)
        answers = []

        def wait() -> None:
            answers.append(client.acquire("report", "may", wait=30))

        duplicates = [threading.Thread(target=wait) for _ in range(3)]
        for duplicate in duplicates:
            duplicate.start()
        cluster.crash_leader()
        client.complete("report", "may", held.token)
        for duplicate in duplicates:
            duplicate.join()
        assert [type(answer) for answer in answers] == [Replay] * 3


def test_a_thief_takes_over_while_the_action_runs(tenure_cluster: Cluster, worker: Client) -> None:
    acquired = worker.acquire("mail", "order-1")
    assert isinstance(acquired, Acquired)
    tenure_cluster.steal("mail", "order-1")
    with pytest.raises(LeaseLost):
        worker.complete("mail", "order-1", acquired.token)


def test_a_mistake_is_told(tenure_cluster: Cluster) -> None:
    with pytest.raises(ValueError, match=r"do.answer is not a problem code"):
        tenure_cluster.answer("tired", "complete")
    with pytest.raises(ValueError, match="needs a cluster of 3 nodes"):
        tenure_cluster.crash_leader()


def test_the_environment_of_another_cluster_does_not_count(
    tenure_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TENURE_CA", "/production/ca.crt")
    monkeypatch.setenv("TENURE_CREDENTIAL_FILE", "/production/admin.credential")
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "")
    with tenure_cluster.client() as client:
        assert isinstance(client.acquire("mail", "order-1"), Acquired)
    tenure_cluster.advance(1)


def test_an_unknown_acquire_of_a_batch_is_resumed_with_the_attempt_of_its_error(
    tenure_cluster: Cluster, worker: Client
) -> None:
    tenure_cluster.answer("outcome_unknown", "acquire", key="order-2")
    first, unknown = worker.batch([Acquire("mail", "order-1"), Acquire("mail", "order-2")])
    assert isinstance(first, Acquired)
    assert isinstance(unknown, OutcomeUnknown)
    again = worker.acquire("mail", "order-2", attempt=unknown.attempt)
    assert isinstance(again, Acquired)
    assert again.resumed
