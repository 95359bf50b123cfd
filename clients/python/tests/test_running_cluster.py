"""A test cluster that uses a running ``tenure dev --test``."""

import pytest

from cluster import wait_for
from tenure import RecordInProgress
from tenure.testing import Cluster


def test_it_needs_no_binary_and_leaves_the_cluster_running(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster() as first, first.client() as client:
        monkeypatch.delenv("TENURE_BIN", raising=False)
        monkeypatch.setenv("PATH", "")
        with Cluster(running=first.endpoints[0]) as second, second.client() as other:
            other.once("mail", "order-1", lambda: "first")
            fault = second.lose_answer("get")
        assert client.once("mail", "order-1", lambda: "second").value == "first"
        assert [armed["id"] for armed in first.call("GET", "faults")["faults"]] == [fault]


def test_an_address_without_a_test_cluster_is_named() -> None:
    with Cluster() as stopped:
        pass
    message = f"no `tenure dev --test` responds at {stopped.endpoints[0]}"
    with pytest.raises(RuntimeError, match=message), Cluster(running=stopped.endpoints):
        pass


def test_leaving_it_does_not_end_the_leases_of_other_clients() -> None:
    with Cluster() as first, first.client() as client, client.lock("jobs", "mail", lease=6):

        def lease_until() -> int:
            record = client.get("jobs", "mail")
            assert isinstance(record, RecordInProgress)
            return record.lease_until_ms

        with Cluster(running=first.endpoints):
            pass
        before = lease_until()
        wait_for(lambda: lease_until() > before, "a heartbeat")
