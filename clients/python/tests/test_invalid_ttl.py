"""A complete with an invalid TTL raises, and its action still never runs again."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from tenure import AsyncClient, InvalidArgument, Payload, RecordComplete
from tenure.testing import Cluster

FIRST, SECOND = Payload.of_json(1), Payload.of_json(2)
ENTERED = pytest.mark.parametrize("is_entered", [True, False])


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster() as started:
        yield started


def stored(node: Cluster, key: str) -> tuple[Payload | None, int]:
    """The result, and its TTL in milliseconds."""
    with node.client() as client:
        record = client.get("s", key)
    assert isinstance(record, RecordComplete)
    return record.payload, record.expires_ms - record.completed_ms


@ENTERED
@pytest.mark.parametrize("ttl", [0, -1, 1e12, "soon", [1]])
def test_the_result_is_stored_with_the_ttl_of_the_acquire(
    node: Cluster, key: str, ttl: Any, is_entered: bool
) -> None:
    with node.client() as client:
        held = client.lease("s", key, ttl=600)
        with held if is_entered else contextlib.nullcontext():
            with pytest.raises(TypeError if ttl == [1] else InvalidArgument):
                held.complete(FIRST, ttl=ttl)
    assert stored(node, key) == (FIRST, 600_000)


@ENTERED
@pytest.mark.parametrize("ttl", [0, -1])
def test_the_caller_may_complete_again(node: Cluster, key: str, ttl: int, is_entered: bool) -> None:
    with node.client() as client:
        held = client.lease("s", key, ttl=600)
        with held if is_entered else contextlib.nullcontext():
            with pytest.raises(InvalidArgument):
                held.complete(FIRST, ttl=ttl)
            assert not held._holding.is_finishing
            held.complete(SECOND, ttl=900)
    assert stored(node, key) == (SECOND, 900_000)


def test_asyncio(node: Cluster, key: str) -> None:
    async def main() -> None:
        async with AsyncClient(node.endpoints) as client:
            async with await client.lease("s", key, ttl=600) as held:
                await held.complete(FIRST, ttl=0)

    with pytest.raises(InvalidArgument):
        asyncio.run(main())
    assert stored(node, key) == (FIRST, 600_000)


def test_an_invalid_payload_still_completes_the_record(node: Cluster, key: str) -> None:
    invalid = Payload(b"1", attributes={"": "x" * 100_000})
    with node.client() as client, client.lease("s", key, ttl=600) as held:
        with pytest.raises(InvalidArgument):
            held.complete(invalid, ttl=900)
    assert stored(node, key)[0] not in (invalid, None)
