"""Whole-request receipts in an ordinary FastAPI application with a blocking session."""

import asyncio
import contextlib
import json
import uuid
from collections.abc import Callable
from typing import Annotated, Any

import fastapi
import pytest
import sqlalchemy
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from cluster import PATIENCE
from scripted import Node
from tenure import InvalidArgument, ReceiptError, asgi, receipts
from tenure.fastapi import session_dependency
from test_receipts import engine, lease, on_postgresql  # noqa: F401 - a fixture

pytestmark = pytest.mark.anyio


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    name: Mapped[str] = mapped_column(primary_key=True)
    value: Mapped[int] = mapped_column(primary_key=True)


class Service:
    """The scripted node grants every acquire, so only the receipt suppresses a duplicate."""

    def __init__(self, engine: Any, receipt: str = "sessionmaker", **options: Any) -> None:
        self.engine, self.name, self.node = engine, uuid.uuid4().hex, Node()
        sessions = sessionmaker(engine)
        get_db = session_dependency(sessions)
        self.app = app = fastapi.FastAPI()
        self.handler: Callable[[Session], Any] = self.add
        self.rows_at_response: list[int] = []

        @app.post("/orders/{shop}/")
        def order(db: Annotated[Session, fastapi.Depends(get_db)]) -> Any:
            return self.handler(db)

        @app.post("/state")
        def through_state(request: fastapi.Request) -> Any:
            return self.handler(request.state.transaction)

        @app.post("/elsewhere/{shop}")
        def elsewhere() -> None:
            """Its effect is not in the database."""

        source = {"sessionmaker": sessions, "engine": engine, "function": lambda: Session(engine)}
        self.client = self.node.async_client()
        app.add_middleware(
            asgi.Idempotency,
            client=self.client,
            service=self.name,
            principal=lambda _: "ada",
            options=asgi.Options(optional=True, **options),
            receipt=source[receipt],
        )

    def add(self, db: Session, value: int = 1) -> int:
        db.add(Order(name=self.name, value=value))
        return value

    def rows(self) -> list[int]:
        with Session(self.engine) as db:
            return sorted(db.scalars(sqlalchemy.select(Order.value).filter_by(name=self.name)))

    async def post(self, key: str | None = "k", path: str = "/orders/1/") -> tuple[int, Any]:
        async def send(message: asgi.Message) -> None:
            sent.append(message)
            self.rows_at_response = self.rows()

        sent: list[asgi.Message] = []
        received: asyncio.Queue[asgi.Message] = asyncio.Queue()
        received.put_nowait({"type": "http.request"})
        scope: asgi.Scope = {"type": "http", "method": "POST", "path": path, "query_string": b""}
        scope["headers"] = [] if key is None else [(b"idempotency-key", key.encode())]
        with contextlib.suppress(ZeroDivisionError):
            await asyncio.wait_for(self.app(scope, received.get, send), PATIENCE)
        body = sent[1]["body"]
        return sent[0]["status"], json.loads(body) if sent[0]["status"] == 200 else None


@pytest.mark.parametrize("key", ["k", None])
@pytest.mark.parametrize("ending", ["commit", "flush"])
async def test_a_handler_needs_no_branch(engine: Any, key: str | None, ending: str) -> None:
    def handler(db: Session) -> int:
        service.add(db, 2)
        db.flush()
        db.rollback()
        service.add(db)
        getattr(db, ending)()
        seen.append(service.rows())
        return 1

    service = Service(engine)
    seen: list[list[int]] = []
    service.handler = handler
    assert (await service.post(key), service.rows_at_response) == ((200, 1), [1])
    assert seen == [[1] if ending == "commit" and key is None else []]
    if key is not None:
        assert (await service.post(key), len(seen)) == ((200, 1), 1)
    assert engine.pool.checkedout() == 0


@on_postgresql
@pytest.mark.parametrize("receipt", ["sessionmaker", "engine", "function"])
async def test_a_failure_undoes_a_commit_only_under_a_lease(engine: Any, receipt: str) -> None:
    def handler(db: Session) -> Any:
        service.add(db)
        db.commit()
        service.add(db, 2)
        db.flush()
        return 1 / 0

    service = Service(engine, receipt)
    service.handler = handler
    assert (await service.post(), service.rows()) == ((500, None), [])
    assert (await service.post(None), service.rows()) == ((500, None), [1])
    service.handler = lambda db: service.add(db, 3)
    assert (await service.post(), service.rows()) == ((200, 3), [1, 3])
    assert engine.pool.checkedout() == 0


@on_postgresql
async def test_keep_writes_keeps_what_a_handler_has_committed(engine: Any) -> None:
    def handler(db: Session) -> Any:
        receipts.keep_writes()
        service.add(db)
        db.commit()
        service.add(db, 2)
        raise fastapi.HTTPException(402)

    service = Service(engine)
    service.handler = handler
    assert (await service.post(), service.rows()) == ((402, None), [1])


@on_postgresql
async def test_the_session_in_the_state_commits_on_a_savepoint(engine: Any) -> None:
    def body(db: Session) -> None:
        service.add(db, 2)
        with pytest.raises(ReceiptError, match="must not commit"):
            db.commit()

    def handler(db: Session) -> int:
        with db.begin():
            service.add(db)
        lease().transaction(db, body)
        db.commit()
        return lease().transaction(db, lambda tx: service.add(tx, 3), step="next")

    service = Service(engine, "function")
    service.handler = handler
    assert (await service.post(path="/state"), service.rows()) == ((200, 3), [1, 2, 3])


@on_postgresql
async def test_a_joined_once_is_undone_by_a_rollback(engine: Any) -> None:
    def handler(db: Session) -> None:
        for value, end in ((1, db.rollback), (2, db.commit)):
            client.once("items", value, lambda: write(db, value), join=True)  # noqa: B023
            end()

    def write(db: Session, value: int) -> None:
        service.add(db, value)
        db.flush()

    service, node = Service(engine), Node()
    service.handler = handler
    with node.client(record_within=PATIENCE) as client:
        assert (await service.post(), service.rows()) == ((200, None), [2])
    endings = {(it.path, json.loads(it.body or "")["key"]) for it in node.sends if it.body}
    assert endings - {("/v1/acquire", "1"), ("/v1/acquire", "2")} == {
        ("/v1/abandon", "1"),
        ("/v1/complete", "2"),
    }


@on_postgresql
@pytest.mark.parametrize("key", ["k", None])
async def test_a_background_task_follows_the_commit(engine: Any, key: str | None) -> None:
    def later(db: Session, order: Order) -> None:
        service.add(db, order.value + len(service.rows()))
        db.commit()

    def handler(db: Session) -> Any:
        db.add(order := Order(name=service.name, value=1))
        tasks = fastapi.BackgroundTasks()
        tasks.add_task(later, db, order)
        return fastapi.Response("1", background=tasks)

    service = Service(engine)
    service.handler = handler
    assert (await service.post(key), service.rows()) == ((200, 1), [1, 2])
    assert engine.pool.checkedout() == 0


@on_postgresql
@pytest.mark.parametrize("isolation", [None, "serializable"])
async def test_a_level_is_never_lowered_silently(engine: Any, isolation: str | None) -> None:
    def handler(db: Session) -> Any:
        db.connection(execution_options={"isolation_level": "SERIALIZABLE"})
        return db.scalar(sqlalchemy.text("SHOW transaction_isolation"))

    service = Service(engine, isolation=isolation)
    service.handler = handler
    assert await service.post(None) == (200, "serializable")
    if isolation is None:
        with pytest.raises(InvalidArgument, match="asks for SERIALIZABLE"):
            await service.post()
    else:
        assert await service.post() == (200, isolation)


@on_postgresql
async def test_more_requests_than_connections(engine: Any) -> None:
    small = sqlalchemy.create_engine(engine.url, pool_size=3, max_overflow=0)
    service, values = Service(small), iter(range(20))
    service.engine, service.handler = engine, lambda db: service.add(db, next(values))
    responses = await asyncio.gather(*(service.post(str(key)) for key in range(20)))
    assert sorted(value for _, value in responses) == service.rows() == list(range(20))
    small.dispose()


@on_postgresql
@pytest.mark.parametrize("warns", [True, False])
async def test_an_unused_transaction_is_reported_once_per_route(
    engine: Any, caplog: pytest.LogCaptureFixture, warns: bool
) -> None:
    service = Service(engine, warn_unused_receipt=warns)
    for key, path in enumerate(
        ["/orders/1/", "/orders/1", "/none", "/elsewhere/1", "/elsewhere/2"]
    ):
        await service.post(str(key), path)
    assert len(caplog.messages) == caplog.text.count("'POST /elsewhere/{shop}' succeeded") == warns


@on_postgresql
async def test_a_receipt_is_found_with_or_without_its_trailing_slash(engine: Any) -> None:
    service = Service(engine)
    assert await service.post() == await service.post(path="/orders/1") == (200, 1)
    assert (await service.post(path="/orders/2"), service.rows()) == ((422, None), [1])


async def test_the_state_of_a_request_stays_a_shared_dict(
    engine: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """Litestar copies any other mapping at each access, and so would lose what a guard has set."""

    async def app(scope: asgi.Scope, _: object, send: Any) -> None:
        state = scope["state"]
        state["tenant"] = "acme"
        state.setdefault("locale", "en")
        del state["stale"]
        seen.append((isinstance(state, dict), (state | {})["user"], outer["tenant"]))
        service.add(state.get("transaction"))
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"1"})

    service = Service(engine)
    seen: list[object] = []
    outer: dict[str, Any] = {"user": "ada", "stale": True}
    inner = asgi.Idempotency(
        app, service.client, service.name, lambda _: "ada", receipt=sessionmaker(engine)
    )
    vars(service)["app"] = lambda scope, *more: inner({**scope, "state": outer}, *more)
    assert (await service.post(), seen) == ((200, 1), [(True, "ada", "acme")])
    assert (sorted(outer), service.rows()) == (["locale", "tenant", "transaction", "user"], [1])
    assert "without using" not in caplog.text
