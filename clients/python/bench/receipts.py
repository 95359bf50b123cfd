"""Measures receipts beside a unique key alone, on a PostgreSQL that syncs each commit.

The effect is one insert. Without Tenure, a table of keys holds the results, and a duplicate reads
its result there. Each row is the median of interleaved rounds. `scripts/bench --receipts` runs it.
"""

import argparse
import asyncio
import contextlib
import os
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import psycopg

sys.path.insert(0, str(Path(__file__).parents[1] / "src"))
sys.path.append(str(Path(__file__).parents[1] / "tests"))
import tenure
import tenure.receipts
from cluster import Cluster
from tenure.testing import find_binary

Connection = psycopg.AsyncConnection[Any]
TABLES = [
    "CREATE TABLE orders (id bigserial PRIMARY KEY, key text)",
    "CREATE TABLE seen (key text PRIMARY KEY, result bigint)",
    *tenure.receipts.schema("postgresql"),
]


async def scalar(db: Connection, statement: str, *parameters: object) -> Any:
    row = await (await db.execute(statement.encode(), parameters)).fetchone()
    return row and row[0]


async def effect(db: Connection, key: str) -> Any:
    return await scalar(db, "INSERT INTO orders (key) VALUES (%s) RETURNING id", key)


class Service:
    def __init__(self, client: tenure.AsyncClient) -> None:
        self.client = client
        self.pool: asyncio.Queue[Connection] = asyncio.Queue()
        self.transactions = 0

    @contextlib.asynccontextmanager
    async def connection(self) -> AsyncIterator[Connection]:
        db = await self.pool.get()
        self.transactions += 1
        try:
            yield db
        finally:
            self.pool.put_nowait(db)

    async def with_unique_key(self, key: str) -> Any:
        claim = "INSERT INTO seen VALUES (%s) ON CONFLICT DO NOTHING RETURNING true"
        async with self.connection() as db, db.transaction():
            if not await scalar(db, claim, key):
                return await scalar(db, "SELECT result FROM seen WHERE key = %s", key)
            result = await effect(db, key)
            await db.execute("UPDATE seen SET result = %s WHERE key = %s", [result, key])
            return result

    async def with_receipt(self, key: str) -> Any:
        async def action() -> Any:
            [lease] = tenure.current_leases()
            async with self.connection() as db:
                return await lease.atransaction(db, lambda db: effect(db, key))

        return (await self.client.once("orders", key, action)).value

    async def measure(
        self, way: Callable[[str], Awaitable[Any]], keys: list[str], callers: int
    ) -> tuple[float, ...]:
        left, latencies = iter(keys), []

        async def caller() -> None:
            for key in left:
                sent = time.perf_counter()
                await way(key)
                latencies.append(time.perf_counter() - sent)

        self.transactions, began = 0, time.perf_counter()
        await asyncio.gather(*(caller() for _ in range(callers)))
        rate = len(keys) / (time.perf_counter() - began)
        return rate, statistics.median(latencies) * 1000, self.transactions / len(keys)


async def compare(endpoints: list[str], given: argparse.Namespace) -> None:
    url = f"postgresql://tenure@127.0.0.1:{os.environ['TENURE_TEST_POSTGRESQL_PORT']}/tenure"
    runs: dict[str, list[tuple[float, ...]]] = {}
    async with contextlib.AsyncExitStack() as stack:
        service = Service(await stack.enter_async_context(tenure.AsyncClient(endpoints)))
        for _ in range(given.callers):
            db = await psycopg.AsyncConnection.connect(url, autocommit=True)
            service.pool.put_nowait(await stack.enter_async_context(db))
        await db.execute(";".join(TABLES).encode())
        ways = {"a unique key": service.with_unique_key, "a receipt": service.with_receipt}
        expected = 0
        for callers in sorted({1, given.callers}) * given.rounds:
            for name, way in ways.items():
                keys = [uuid.uuid4().hex for _ in range(given.keys)]
                expected += len(keys)
                for kind in ("first attempts", "duplicates"):
                    measured = await service.measure(way, keys, callers)
                    runs.setdefault(f"{kind} | {callers} | {name}", []).append(measured)
        if (effects := await scalar(db, "SELECT count(*) FROM orders")) != expected:
            sys.exit(f"{expected} keys had {effects} effects")
    print("| calls | at once | with | a second | median | SQL transactions for each |")
    print("|---|---|---|---|---|---|")
    for row, rounds in sorted(runs.items()):
        rate, median_ms, transactions = map(statistics.median, zip(*rounds))
        print(f"| {row} | {rate:.0f} | {median_ms:.2f} ms | {transactions:g} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=2000)
    parser.add_argument("--callers", type=int, default=32)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    if min(vars(given).values()) < 1:
        parser.error("each number must be at least 1")
    with tempfile.TemporaryDirectory() as folder, Cluster(find_binary(), Path(folder)) as cluster:
        asyncio.run(compare(cluster.endpoints, given))


if __name__ == "__main__":
    main()
