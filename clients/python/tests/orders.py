"""A FastAPI service with whole-request receipts, whose handler each test supplies."""

import asyncio
import contextlib
import json
import uuid
from collections.abc import AsyncIterator
from typing import Any

import asyncpg
import fastapi
import psycopg_pool
import sqlalchemy
from sqlalchemy.ext.asyncio import (
    AsyncConnection,
    AsyncSession,
    async_sessionmaker,
    create_async_engine,
)

from cluster import PATIENCE
from tenure import AsyncClient, asgi
from test_adapters import url_of

LIBRARIES = ["asyncpg", "psycopg", "session", "engine"]


@contextlib.asynccontextmanager
async def pooled(
    engine: Any, library: str, size: int = 5, patience: float = PATIENCE
) -> AsyncIterator[Any]:
    """Yields a function that checks a connection out."""
    url = url_of(engine)
    if library == "asyncpg":
        async with asyncpg.create_pool(url, min_size=0, max_size=size) as pool:
            yield pool.acquire
    elif library == "psycopg":
        options: Any = {"max_size": size, "timeout": patience, "kwargs": {"autocommit": True}}
        async with psycopg_pool.AsyncConnectionPool(url, min_size=1, open=False, **options) as pool:
            await pool.wait()
            yield pool.connection
    else:
        options = {"pool_size": size, "max_overflow": 0, "pool_timeout": patience}
        alchemy = create_async_engine(engine.url.set(drivername="postgresql+asyncpg"), **options)
        try:
            yield async_sessionmaker(alchemy) if library == "session" else alchemy.connect
        finally:
            await alchemy.dispose()


async def sql(tx: Any, statement: str) -> Any:
    is_alchemy = isinstance(tx, (AsyncSession, AsyncConnection))
    return await tx.execute(sqlalchemy.text(statement) if is_alchemy else statement)


class Orders:
    def __init__(self, engine: Any, client: AsyncClient, db: Any, **options: Any) -> None:
        self.engine, self.client, self.db, self.name = engine, client, db, uuid.uuid4().hex
        self.app = fastapi.FastAPI()
        self.app.add_route("/", self._route, ["POST"])
        self.served = asgi.Idempotency(
            self.app, client, self.name, lambda _: "ada", asgi.Options(**options), receipt=db
        )

    async def _route(self, request: fastapi.Request) -> fastapi.Response:
        value = await request.scope["handler"](request.state.transaction)
        return (
            value
            if isinstance(value, fastapi.Response)
            else fastapi.responses.JSONResponse(value, 201)
        )

    async def insert(self, tx: Any, value: int = 1) -> int:
        await sql(tx, f"INSERT INTO orders VALUES ('{self.name}', {value})")
        return value

    def rows(self) -> list[int]:
        with self.engine.connect() as db:
            query = f"SELECT value FROM orders WHERE name = '{self.name}'"
            return sorted(db.scalars(sqlalchemy.text(query)))

    async def post(
        self, handler: Any = None, key: object = "k", body: bytes = b"", kind: bytes = b"text/plain"
    ) -> tuple[int, Any]:
        """Returns the status, and the JSON of the body or the code of the problem."""
        sent: asyncio.Queue[asgi.Message] = asyncio.Queue()
        received: asyncio.Queue[asgi.Message] = asyncio.Queue()
        received.put_nowait({"type": "http.request", "body": body})
        scope: asgi.Scope = {"type": "http", "method": "POST", "path": "/", "query_string": b""}
        scope["headers"] = [(b"idempotency-key", str(key).encode()), (b"content-type", kind)]
        scope["handler"] = handler or self.insert
        # Starlette raises a handler's error again after its 500.
        with contextlib.suppress(ZeroDivisionError):
            await asyncio.wait_for(self.served(scope, received.get, sent.put), 3 * PATIENCE)
        status, text = sent.get_nowait()["status"], sent.get_nowait()["body"]
        try:
            value = json.loads(text)
        except ValueError:
            return status, None
        return status, value.get("code") if isinstance(value, dict) else value

    @contextlib.asynccontextmanager
    async def running(self, key: str) -> AsyncIterator[None]:
        """A request that is in its handler during the block, and then succeeds."""
        begun, go = asyncio.Event(), asyncio.Event()

        async def handler(tx: Any) -> int:
            begun.set()
            await go.wait()
            return await self.insert(tx)

        request = asyncio.ensure_future(self.post(handler, key))
        await asyncio.wait_for(begun.wait(), PATIENCE)
        try:
            yield
        finally:
            go.set()
        assert await request == (201, 1)


@contextlib.asynccontextmanager
async def serving(
    engine: Any, client: AsyncClient, library: str = "asyncpg", **options: Any
) -> AsyncIterator[Orders]:
    async with client, pooled(engine, library) as db:
        yield Orders(engine, client, db, **options)
