"""``async_session_dependency``, in the scenarios of the synchronous dependency and its own."""

import asyncio
import contextlib
import json
import subprocess
import sys
import uuid
from collections.abc import AsyncIterator
from functools import partial
from typing import Annotated, Any

import fastapi
import pytest
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session
from starlette.background import BackgroundTask

from cluster import PATIENCE
from scripted import Node
from tenure import InvalidArgument, ReceiptError, asgi, receipts
from tenure.fastapi import async_session_dependency
from test_exits import environment
from test_fastapi_sessions import Order, Service
from test_receipts import engine, lease, on_postgresql  # noqa: F401 - a fixture
from test_session_dependency import KEYS, copying

pytestmark = [pytest.mark.anyio, on_postgresql]
MODES = pytest.mark.parametrize("commits", [True, False])
SOURCES = pytest.mark.parametrize("source", ["sessions", "engine"])
Key = str | None


class Shop(Service):
    def __init__(self, engine: Any) -> None:
        self.engine, self.name, self.node = engine, uuid.uuid4().hex, Node()
        url = engine.url.set(drivername="postgresql+asyncpg")
        self.pooled: Any = create_async_engine(url, pool_size=3, max_overflow=0)
        self.sessions = async_sessionmaker(self.pooled)

    def serve(
        self,
        handler: Any,
        commits: bool = False,
        source: str = "sessions",
        inner: Any = None,
        **options: Any,
    ) -> None:
        get_db = async_session_dependency(self.sessions, commit_on_return=commits)
        get_other = async_session_dependency(self.sessions, commit_on_return=commits)
        self.app = app = fastapi.FastAPI()
        db_type = Annotated[AsyncSession, fastapi.Depends(get_db)]

        @app.post("/orders/1/")
        async def order(db: db_type) -> Any:
            return await handler(db)

        @app.post("/two")
        async def two(db: db_type, other: Annotated[Any, fastapi.Depends(get_other)]) -> Any:
            return await handler(db, other)

        @app.post("/state")
        async def mixed(db: db_type, request: fastapi.Request) -> Any:
            return await handler(db, request.state.transaction)

        app.add_exception_handler(KeyError, lambda *_: fastapi.Response("0"))
        if inner is not None:
            app.add_middleware(inner)
        app.add_middleware(
            asgi.Idempotency,
            client=self.node.async_client(),
            service=self.name,
            principal=lambda _: "ada",
            options=asgi.Options(optional=True, **options),
            receipt=self.sessions if source == "sessions" else self.pooled,
        )

    async def write(self, db: Any, value: int = 1) -> int:
        self.add(db, value)
        await db.flush()
        return value

    async def commit_one_of_two(self, db: AsyncSession) -> int:
        await self.write(db)
        await db.commit()
        return await self.write(db, 2)


@pytest.fixture
async def shop(engine: Any) -> AsyncIterator[Shop]:
    made = Shop(engine)
    yield made
    leaked = made.pooled.pool.checkedout()
    await made.pooled.dispose()
    assert not leaked


@KEYS
@MODES
@SOURCES
async def test_a_handler_needs_no_branch(
    shop: Shop, caplog: pytest.LogCaptureFixture, key: Key, commits: bool, source: str
) -> None:
    async def handler(db: AsyncSession) -> None:
        await shop.write(db, 3)
        await db.rollback()
        await shop.commit_one_of_two(db)
        seen.append(shop.rows())

    seen: list[list[int]] = []
    shop.serve(handler, commits, source)
    for _ in range(2 if key else 1):
        assert await shop.post(key) == (200, None)
        assert shop.rows_at_response == ([1, 2] if commits else [1])
    assert (seen, caplog.messages) == ([[] if key else [1]], [])


@KEYS
async def test_a_stream_commits(shop: Shop, key: Key) -> None:
    async def handler(db: AsyncSession) -> Any:
        async def parts() -> AsyncIterator[str]:
            await shop.write(db)
            await db.commit()
            yield "1"

        return fastapi.responses.StreamingResponse(parts())

    shop.serve(handler)
    assert (await shop.post(key), shop.rows()) == ((200, 1), [1])


@KEYS
async def test_a_handler_recovers_from_a_constraint(shop: Shop, key: Key) -> None:
    async def handler(db: AsyncSession) -> None:
        with pytest.raises(IntegrityError):
            async with db.begin():
                await db.execute(text("INSERT INTO tenure_receipts DEFAULT VALUES"))
        await shop.commit_one_of_two(db)

    shop.serve(handler)
    assert (await shop.post(key), shop.rows()) == ((200, None), [1])


@pytest.mark.parametrize(
    ("key", "status", "keeps", "rows"),
    [
        ("k", 500, False, []),
        (None, 500, False, [1]),
        ("k", 402, False, [1]),
        ("k", 429, False, []),
        ("k", 429, True, [1]),
        ("k", 303, False, [1]),
    ],
)
async def test_an_exception_after_a_commit(
    shop: Shop, key: Key, status: int, keeps: bool, rows: list[int]
) -> None:
    async def handler(db: AsyncSession) -> None:
        if keeps:
            receipts.keep_writes()
        await shop.commit_one_of_two(db)
        raise ZeroDivisionError if status == 500 else fastapi.HTTPException(status)

    shop.serve(handler, commits=True, rollback_on_error=True)
    assert (await shop.post(key), shop.rows()) == ((status, None), rows)


@pytest.mark.parametrize("rolls_back", [False, True])
async def test_the_dependency_reports_a_handled_exception(shop: Shop, rolls_back: bool) -> None:
    async def handler(db: AsyncSession) -> None:
        await shop.commit_one_of_two(db)
        raise KeyError

    shop.serve(handler, inner=copying, rollback_on_error=rolls_back)
    expected = ((500, None), []) if rolls_back else ((200, 0), [1])
    assert (await shop.post(), shop.rows()) == expected


@pytest.mark.parametrize("path", ["/two", "/state"])
@pytest.mark.parametrize("writes", [False, True])
async def test_a_discard_never_undoes_another_session(shop: Shop, path: str, writes: bool) -> None:
    async def handler(db: AsyncSession, other: Any) -> None:
        await (shop.write(db, 2) if writes else db.scalar(text("SELECT 1")))
        await shop.write(other)
        if path == "/two":
            await other.commit()

    shop.serve(handler)
    with pytest.raises(ReceiptError, match="one session") if writes else contextlib.nullcontext():
        await shop.post(path=path)
    assert shop.rows() == ([] if writes else [1])


@KEYS
@pytest.mark.parametrize("status", [200, 402])
async def test_a_background_task_uses_the_session_and_an_entity(
    shop: Shop, key: Key, status: int
) -> None:
    async def later(db: AsyncSession, order: Order) -> None:
        await shop.write(db, order.value + 10 * len(shop.rows()) + 1)
        await db.commit()

    async def handler(db: AsyncSession) -> Any:
        db.add(order := Order(name=shop.name, value=1))
        await db.commit()
        await db.refresh(order)
        return fastapi.Response("1", status, background=BackgroundTask(later, db, order))

    shop.serve(handler)
    assert (await shop.post(key))[0] == status
    assert shop.rows() == [1, 12]


async def test_a_task_that_outlives_a_rollback_cannot_write(shop: Shop) -> None:
    async def late(db: AsyncSession) -> None:
        await has_ended.wait()
        async with db:
            with pytest.raises(ReceiptError, match="rolled back"):
                await db.scalar(text("SELECT 1"))
            with pytest.raises(SQLAlchemyError):
                await shop.commit_one_of_two(db)

    async def handler(db: AsyncSession) -> None:
        tasks.append(asyncio.ensure_future(late(db)))
        raise ZeroDivisionError

    has_ended = asyncio.Event()
    tasks: list[asyncio.Future[None]] = []
    shop.serve(handler)
    await shop.post()
    has_ended.set()
    await tasks[0]
    assert shop.rows() == []


@SOURCES
async def test_a_nested_receipt_is_a_savepoint(shop: Shop, source: str) -> None:
    async def body(db: AsyncSession) -> None:
        await shop.write(db, 2)
        with pytest.raises(ReceiptError, match="must not commit"):
            await db.commit()

    async def handler(db: AsyncSession) -> None:
        await lease().atransaction(db, body)
        await shop.write(db)
        await lease().atransaction(db, partial(shop.write, value=3), step="next")
        assert shop.rows() == []

    shop.serve(handler, True, source)
    assert (await shop.post(), shop.rows()) == ((200, None), [1, 2, 3])


@SOURCES
async def test_a_joined_once_is_undone_with_its_writes(shop: Shop, source: str) -> None:
    async def handler(db: AsyncSession) -> None:
        for value, end in ((1, db.rollback), (2, db.commit), (3, db.flush)):
            await client.once("items", value, partial(shop.write, db, value), join=True)
            await end()

    node = Node()
    shop.serve(handler, source=source)
    async with node.async_client(record_within=PATIENCE) as client:
        assert (await shop.post(), shop.rows()) == ((200, None), [2])
    endings = {json.loads(it.body)["key"]: it.path for it in node.sends if it.body}
    assert endings == {"1": "/v1/abandon", "2": "/v1/complete", "3": "/v1/abandon"}


@pytest.mark.parametrize("isolation", [None, "serializable"])
async def test_a_level_is_never_lowered_silently(shop: Shop, isolation: str | None) -> None:
    async def handler(db: AsyncSession) -> Any:
        await db.connection(execution_options={"isolation_level": "SERIALIZABLE"})
        return await db.scalar(text("SHOW transaction_isolation"))

    shop.serve(handler, isolation=isolation)
    assert await shop.post(None) == (200, "serializable")
    if isolation is None:
        with pytest.raises(InvalidArgument, match="asks for SERIALIZABLE"):
            await shop.post()
    else:
        assert await shop.post() == (200, isolation)


async def test_a_local_setting_lasts_until_the_request_ends(shop: Shop) -> None:
    async def handler(db: AsyncSession) -> Any:
        async with db.begin():
            await db.execute(text("SELECT set_config('app.tenant', 'acme', true)"))
        return await db.scalar(text("SELECT current_setting('app.tenant')"))

    shop.serve(handler)
    assert [await shop.post(None), await shop.post()] == [(200, ""), (200, "acme")]


async def test_more_requests_than_connections(shop: Shop) -> None:
    values = iter(range(8))
    shop.serve(lambda db: shop.write(db, next(values)), commits=True)
    responses = await asyncio.gather(*(shop.post(str(key)) for key in range(8)))
    assert sorted(value for _, value in responses) == shop.rows() == list(range(8))


@KEYS
@pytest.mark.parametrize("setting", ["binds", "sync_session_class"])
async def test_a_session_that_routes_is_refused(shop: Shop, key: Key, setting: str) -> None:
    class Routing(Session):
        def get_bind(self, *_: Any, **__: Any) -> Any:
            return shop.pooled.sync_engine

    shop.sessions.configure(**{setting: {Order: shop.pooled} if setting == "binds" else Routing})
    shop.serve(shop.commit_one_of_two)
    with pytest.raises(InvalidArgument, match="outside the receipt"):
        await shop.post(key)


@pytest.mark.filterwarnings("ignore:nested transaction already deassociated")
@pytest.mark.parametrize("way", ["another bind", "the request's connection"])
async def test_a_handler_cannot_commit_outside_the_receipt(shop: Shop, way: str) -> None:
    async def handler(db: AsyncSession) -> None:
        if way == "another bind":
            db.sync_session.bind_mapper(Order, shop.pooled.sync_engine)
        await shop.write(db)
        await (await db.connection()).commit()

    shop.serve(handler)
    with pytest.raises(ReceiptError, match=way):
        await shop.post()
    assert shop.rows() == []


@pytest.mark.usefixtures("engine")
def test_a_synchronous_application_needs_no_greenlet() -> None:
    program = "import sys; sys.modules['greenlet'] = None; import tenure.fastapi"
    subprocess.run([sys.executable, "-c", program], env=environment(), check=True)
