"""Tests of the calls of operators: list, cluster and erase."""

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest

from scripted import LOST, Node, respond
from tenure import AsyncClient, Client, InvalidArgument, OutcomeUnknown, Ran, RecordInProgress

if TYPE_CHECKING:
    from tenure._internal.call.steps import Event
    from tenure.testing import Cluster

KEYS = ["a b+&/1", "a b+&/2", "b", "é"]
MORE = {"deleted": 3, "kept": 1, "next_page_token": "next"}
LAST = {**MORE, "next_page_token": None, "erased_through": {"index": 7}, "pending": [2]}


def fill(client: Client) -> None:
    for key in KEYS:
        client.once("s/1", key, int)
    client.acquire("t", "held")


def test_records_are_listed_over_pages(tenure_cluster: Cluster) -> None:
    with tenure_cluster.client() as client:
        fill(client)
        assert [one.key for one in client.list("s/1", page_size=1)] == KEYS
        assert [one.key for one in client.list("s/1", prefix="a b+&")] == KEYS[:2]
        assert len(list(client.list(page_size=2))) == 5
        assert not list(client.list(older_than=3600))
        tenure_cluster.advance(3600)
        [stuck] = client.list(state="in_progress", older_than=3600)
        assert (stuck.scope, stuck.key, type(stuck.record)) == ("t", "held", RecordInProgress)
        for wrong in (
            client.list(""),
            client.list(prefix="a"),
            client.list("t", older_than=1),
            client.list("t", prefix="\ud800"),
            client.list(page_size=0),
        ):
            with pytest.raises(InvalidArgument):
                next(wrong)


def test_an_empty_page_does_not_end_a_listing() -> None:
    node = Node()
    for query, token in (("", "next"), ("&page_token=next", None)):
        pages = [respond(200, {"records": [], "next_page_token": token})]
        node.answers[f"/v1/records?page_size=100{query}"] = pages.pop
    assert (list(node.client().list()), len(node.sends)) == ([], 2)


def test_what_is_erased_runs_again(tenure_cluster: Cluster) -> None:
    with tenure_cluster.client() as client:
        fill(client)
        unclear: list[dict[str, Any]] = [{}, {"prefix": ""}, {"key": "b", "all_keys": True}]
        for which in unclear:
            with pytest.raises(InvalidArgument):
                client.erase("s/1", **which)
        assert client.erase("s/1", "b").deleted == 1
        assert client.once("s/1", "b", int) == Ran(0)
        assert client.erase("s/1", prefix="a").deleted == 2
        assert client.erase("s/1", all_keys=True).deleted == 2
        assert client.erase("t", "held").kept == 1
        assert client.erase("t", "held", in_progress="delete").deleted == 1
        assert not list(client.list())


def erasing(*events: Event) -> Node:
    node = Node()
    node.answers["/v1/erase"] = iter(events).__next__
    return node


def test_only_the_later_requests_of_an_erase_are_sent_again() -> None:
    with pytest.raises(OutcomeUnknown):
        erasing(LOST, respond(200, LAST)).client().erase("s", all_keys=True)
    node = erasing(respond(200, MORE), LOST, respond(200, LAST))
    erased = node.client().erase("s", all_keys=True)
    assert (erased.deleted, erased.kept, erased.through_index, erased.pending) == (6, 2, 7, (2,))
    tokens = [json.loads(send.body or b"").get("page_token") for send in node.sends]
    assert tokens == [None, "next", "next"]


def test_an_erase_that_breaks_off_does_not_say_that_nothing_changed() -> None:
    refused = respond(403, {"code": "permission_denied", "outcome": "refused"})
    with pytest.raises(OutcomeUnknown, match="after 3 records"):
        erasing(respond(200, MORE), refused).client().erase("s", all_keys=True)


def test_asyncio_lists_erases_and_sees_the_cluster(tenure_cluster: Cluster) -> None:
    async def run() -> None:
        async with AsyncClient(tenure_cluster.endpoints) as client:
            await client.acquire("s", "k")
            assert [one.key async for one in client.list("s")] == ["k"]
            assert (await client.erase("s", "k")).kept == 1
            status = await client.cluster()
        [member] = status.members
        assert (member.id, member.role) == (status.leader, "leader")
        assert [member.http] == tenure_cluster.endpoints

    asyncio.run(run())
