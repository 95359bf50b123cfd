"""Receipts for a whole request: the handler runs in the transaction, and its response commits."""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import asyncpg
import fastapi
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from cluster import Cluster
from tenure import AsyncClient, asgi
from tenure.idempotency import scope_of
from test_adapters import url_of
from test_idempotency import request
from test_receipts import engine, lease, on_postgresql  # noqa: F401 - a fixture


def test_django_rest_framework(cluster: Cluster) -> None:
    environment = {**os.environ, "TENURE_ENDPOINTS": ",".join(cluster.endpoints)}
    environment["PYTHONPATH"] = str(Path(__file__).parents[1] / "src")
    program = [sys.executable, str(Path(__file__).with_name("drf_shop.py"))]
    ran = subprocess.run(program, env=environment, capture_output=True, text=True, check=False)
    assert (ran.returncode, "Ran 19 tests" in ran.stderr) == (0, True), ran.stderr


@contextlib.asynccontextmanager
async def database(engine: sqlalchemy.Engine, through: str) -> AsyncIterator[Any]:
    if through == "asyncpg":
        async with asyncpg.create_pool(url_of(engine), min_size=0) as pool:
            yield pool
    else:
        alchemy = create_async_engine(engine.url, poolclass=sqlalchemy.NullPool)
        yield async_sessionmaker(alchemy) if through == "session" else alchemy


@on_postgresql
@pytest.mark.parametrize("through", ["asyncpg", "session", "engine"])
def test_asgi(cluster: Cluster, engine: Any, key: str, through: str) -> None:
    app, seen_later = fastapi.FastAPI(), []
    plan: list[tuple[int, Any]] = []

    def rows() -> list[int]:
        with engine.connect() as db:
            return list(
                db.scalars(sqlalchemy.text(f"SELECT value FROM orders WHERE name = '{key}'"))
            )

    async def order(incoming: fastapi.Request) -> fastapi.Response:
        tx, (status, body) = incoming.state.transaction, plan.pop()
        insert = f"INSERT INTO orders VALUES ('{key}', {status})"
        await lease().atransaction(tx, lambda _: asyncio.sleep(0))
        await tx.execute(insert if through == "asyncpg" else sqlalchemy.text(insert))
        later = fastapi.BackgroundTasks()
        later.add_task(lambda: seen_later.append(rows()))
        return fastapi.Response(body.encode(), status, background=later)

    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client, database(engine, through) as db:
            options = asgi.Options(response_limit=10)
            app.add_route("/", order, ["POST"])
            app.add_middleware(
                asgi.Idempotency, client, key, lambda it: it["who"], options, receipt=db
            )

            async def post(who: str, status: int, body: Any) -> bytes:
                plan[:] = [(status, body)]
                return await request(app, who=who)

            assert await post("ada", 503, "later") == b"later"
            with pytest.raises(AttributeError):
                await post("ada", 201, None)
            too_large = json.loads(await post("ada", 201, "x" * 11))
            assert "response limit" in too_large["detail"]
            assert (rows(), seen_later) == ([], [[]])
            for who, status in (("bob", 402), ("ada", 201)):
                assert await post(who, status, "first") == b"first"
                await client.erase(scope_of(key, who), "k")
                assert await post(who, 200, "second") == await post(who, 200, "third") == b"first"
            assert (rows(), seen_later[-1]) == ([201], [201])

    asyncio.run(main())
