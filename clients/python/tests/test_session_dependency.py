"""``session_dependency`` in handlers that were written without Tenure in mind."""

import asyncio
import uuid
from collections.abc import Callable
from typing import Annotated, Any

import fastapi
import pytest
import sqlalchemy
from sqlalchemy.orm import Session, sessionmaker

from scripted import Node
from tenure import ReceiptError, asgi
from tenure.fastapi import session_dependency
from test_fastapi_sessions import Order, Service
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]
KEYS = pytest.mark.parametrize("key", ["k", None])


class Shop(Service):
    """Its handlers commit for themselves. ``inner`` is a middleware inside Tenure's."""

    def __init__(self, engine: Any, inner: Any = None, **options: Any) -> None:
        self.engine, self.name, self.node = engine, uuid.uuid4().hex, Node()
        sessions = sessionmaker(engine)
        get_db = session_dependency(sessions, commit_on_return=False)
        get_other = session_dependency(sessionmaker(engine), commit_on_return=False)
        self.app = app = fastapi.FastAPI()
        self.handler: Callable[..., Any] = self.add
        db_type = Annotated[Session, fastapi.Depends(get_db)]

        @app.post("/orders/1/")
        def order(db: db_type) -> Any:
            return self.handler(db)

        @app.post("/async/{number}")
        async def on_the_loop(db: db_type) -> Any:
            return self.handler(db)

        @app.post("/two")
        def two(db: db_type, other: Annotated[Session, fastapi.Depends(get_other)]) -> Any:
            return self.handler(db, other)

        app.add_exception_handler(KeyError, lambda *_: fastapi.Response("0"))
        if inner is not None:
            app.add_middleware(inner)
        app.add_middleware(
            asgi.Idempotency,
            client=self.node.async_client(),
            service=self.name,
            principal=lambda _: "ada",
            options=asgi.Options(optional=True, **options),
            receipt=sessions,
        )


@KEYS
@pytest.mark.parametrize("status", [200, 402])
async def test_a_write_without_a_commit_is_discarded(
    engine: Any, key: str | None, status: int
) -> None:
    def handler(db: Session) -> Any:
        shop.add(db)
        db.flush()
        shop.add(db, 2)
        return fastapi.Response("1", status)

    shop = Shop(engine)
    shop.handler = handler
    assert ((await shop.post(key))[0], shop.rows()) == (status, [])
    assert engine.pool.checkedout() == 0


@KEYS
@pytest.mark.parametrize("is_stream", [False, True])
async def test_the_handlers_own_commit_counts(
    engine: Any, key: str | None, is_stream: bool
) -> None:
    def write(db: Session) -> int:
        shop.add(db)
        db.commit()
        shop.add(db, 2)
        db.flush()
        return 1

    def stream(db: Session) -> Any:
        return fastapi.responses.StreamingResponse(str(write(db)) for _ in "1")

    shop = Shop(engine)
    shop.handler = stream if is_stream else write
    assert (await shop.post(key), shop.rows()) == ((200, 1), [1])


@KEYS
async def test_a_session_that_only_reads_does_not_undo_the_commit_of_another(
    engine: Any, key: str | None
) -> None:
    def handler(db: Session, other: Session) -> int:
        db.scalar(sqlalchemy.select(Order).limit(1))
        shop.add(db, 2)
        other.add(order := Order(name=shop.name, value=1))
        other.commit()
        return order.value

    shop = Shop(engine)
    shop.handler = handler
    assert (await shop.post(key, "/two"), shop.rows()) == ((200, 1), [1])


async def test_a_discard_that_would_undo_a_commit_fails_the_request(engine: Any) -> None:
    def handler(db: Session, other: Session) -> None:
        shop.add(db, 2)
        db.flush()
        shop.add(other)
        other.commit()

    shop = Shop(engine)
    shop.handler = handler
    with pytest.raises(ReceiptError, match="use one session"):
        await shop.post(path="/two")
    assert shop.rows() == []


@KEYS
async def test_a_background_task_reads_a_refreshed_entity(engine: Any, key: str | None) -> None:
    def handler(db: Session) -> Any:
        db.add(order := Order(name=shop.name, value=1))
        db.commit()
        db.refresh(order)
        later = fastapi.BackgroundTasks()
        later.add_task(lambda: seen.append(order.value))
        return fastapi.Response("1", background=later)

    shop = Shop(engine)
    seen: list[int] = []
    shop.handler = handler
    assert (await shop.post(key), seen, engine.pool.checkedout()) == ((200, 1), [1], 0)


def copying(app: Any) -> Any:
    return lambda scope, receive, send: app(dict(scope), receive, send)


@pytest.mark.parametrize("inner", [None, copying])
@pytest.mark.parametrize("rolls_back", [False, True])
async def test_the_dependency_reports_a_handled_exception(
    engine: Any, inner: Any, rolls_back: bool
) -> None:
    def handler(db: Session) -> None:
        shop.add(db)
        db.commit()
        shop.add(db, 2)
        db.flush()
        raise KeyError

    shop = Shop(engine, inner, rollback_on_error=rolls_back)
    shop.handler = handler
    expected = ((500, None), []) if rolls_back else ((200, 0), [1])
    assert (await shop.post(), shop.rows()) == expected


async def test_a_raised_redirect_is_no_error(engine: Any) -> None:
    def handler(db: Session) -> None:
        shop.add(db)
        db.commit()
        raise fastapi.HTTPException(303, headers={"location": "/"})

    shop = Shop(engine, rollback_on_error=True)
    shop.handler = handler
    assert (await shop.post(), shop.rows()) == ((303, None), [1])


async def test_a_write_on_the_event_loop_is_reported_once_per_route(
    engine: Any, caplog: pytest.LogCaptureFixture
) -> None:
    def write(db: Session) -> None:
        shop.add(db, next(values))
        db.commit()

    shop, values = Shop(engine), iter(range(9))
    shop.handler = lambda db: db.scalar(sqlalchemy.text("SELECT 1"))
    await shop.post("read", "/async/0")
    shop.handler = write
    await asyncio.gather(shop.post("in a thread"), shop.post(None, "/async/0"))
    assert not caplog.messages
    for key in "12":
        await shop.post(key, f"/async/{key}")
    [warning] = caplog.messages
    assert "'POST /async/{number}' writes through a synchronous session" in warning
