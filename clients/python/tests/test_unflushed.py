"""A joined action that only changes a SQLAlchemy session, and leaves the flush to its handler."""

import contextlib
import uuid
from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Callable

import fastapi
import pytest
from sqlalchemy import JSON, Column, ForeignKey, Integer, Table, Text, case, event, select, text
from sqlalchemy.exc import IntegrityError, StatementError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Session, relationship, sessionmaker
from sqlalchemy.orm.attributes import flag_modified

from cluster import PATIENCE
from scripted import Node
from tenure import asgi
from tenure.fastapi import async_session_dependency, session_dependency
from test_fastapi_sessions import Order, Service
from test_receipts import engine, lease, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]
Handler = Callable[[Session, Session], object]


class Shop(Service):
    """The same blocking handler runs on two sessions of either kind."""

    def __init__(self, engine: Any, *, is_async: bool) -> None:
        self.engine, self.name, self.node = engine, uuid.uuid4().hex, Node()
        self.worker = self.node.client(record_within=PATIENCE)
        self.pooled = create_async_engine(engine.url.set(drivername="postgresql+asyncpg"))
        sessions = async_sessionmaker(self.pooled) if is_async else sessionmaker(engine)
        others = sessions if is_async else sessionmaker(engine)
        dependency: Any = async_session_dependency if is_async else session_dependency
        first, second = (
            fastapi.Depends(dependency(it, commit_on_return=False)) for it in (sessions, others)
        )
        self.work: Handler

        def order(db: Any = first, other: Any = second) -> None:
            self.work(db, other)

        async def async_order(db: Any = first, other: Any = second) -> None:
            await db.run_sync(self.work, other.sync_session)

        self.app = fastapi.FastAPI()
        self.app.post("/orders/1/")(async_order if is_async else order)
        self.app.add_middleware(
            asgi.Idempotency,
            client=Node().async_client(),
            service=self.name,
            principal=lambda _: "ada",
            options=asgi.Options(optional=True),
            receipt=sessions,
        )

    def once(self, action: Callable[..., object], *arguments: object) -> None:
        self.worker.once("items", "k", partial(action, *arguments), join=True)

    def stored(self, db: Session) -> Order:
        """Row 7, in a session that has no savepoint."""
        db.expire_on_commit = False
        db.add(order := Order(name=self.name, value=7))
        db.commit()
        return order

    async def play(self, handler: Handler, key: Any = "k") -> tuple[list[str], list[int]]:
        """Returns how the actions' leases have ended, and the rows."""
        self.work = handler
        assert await self.post(key) == (200, None)
        self.worker.close()
        commands = [it.path.removeprefix("/v1/") for it in self.node.sends]
        return [it for it in commands if it in ("complete", "abandon", "release")], self.rows()


@pytest.fixture(params=["sync", "async"])
async def shop(request: pytest.FixtureRequest, engine: Any) -> AsyncIterator[Shop]:
    made = Shop(engine, is_async=request.param == "async")
    yield made
    made.worker.close()
    await made.pooled.dispose()


def fail_at_commit(db: Session) -> None:
    def violate(*_: object) -> None:
        db.connection().execute(text("INSERT INTO tenure_receipts DEFAULT VALUES"))

    event.listen(db, "after_flush", violate, once=True)
    with pytest.raises(IntegrityError):
        db.commit()
    db.rollback()


def fail_at_insert(db: Session) -> None:
    db.add(Order(name="invalid", value="no number"))
    with pytest.raises(StatementError):
        db.commit()
    db.rollback()


def expunge(db: Session) -> None:
    db.expunge_all()
    db.commit()


@pytest.mark.parametrize("change", ["add", "assign"])
@pytest.mark.parametrize(
    "end", [Session.commit, Session.rollback, Session.close, fail_at_commit, expunge, id]
)
async def test_only_a_commit_completes_the_action(
    shop: Shop, change: str, end: Callable[[Session], object]
) -> None:
    def handler(db: Session, _: Session) -> None:
        order = shop.stored(db)
        shop.once(*((shop.add, db) if change == "add" else (setattr, order, "value", 1)))
        end(db)

    committed = ["complete"], [1, 7] if change == "add" else [1]
    assert await shop.play(handler) == (committed if end is Session.commit else (["abandon"], [7]))


async def test_a_change_to_an_entity_that_was_already_pending(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        db.add(order := Order(name=shop.name, value=7))
        shop.once(setattr, order, "value", 1)
        db.rollback()

    assert await shop.play(handler) == (["abandon"], [])


async def test_the_flush_of_another_entity_does_not_count(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        shop.once(db.add, order := Order(name=shop.name, value=1))
        db.expunge(order)
        shop.stored(db)

    assert await shop.play(handler) == (["abandon"], [7])


@pytest.mark.parametrize("inner", ["commit", "rollback"])
@pytest.mark.parametrize("outer", ["commit", "rollback"])
async def test_a_nested_transaction_needs_its_parent(shop: Shop, inner: str, outer: str) -> None:
    def handler(db: Session, _: Session) -> None:
        nested = db.begin_nested()
        shop.once(shop.add, db)
        getattr(nested, inner)()
        getattr(db, outer)()

    is_kept = inner == outer == "commit"
    assert await shop.play(handler) == ((["complete"], [1]) if is_kept else (["abandon"], []))


async def test_a_later_rollback_does_not_undo_a_commit(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        shop.once(shop.add, db)
        with contextlib.suppress(KeyError), db.begin_nested():
            shop.add(db, 2)
            raise KeyError
        db.commit()
        shop.add(db, 3)
        db.flush()
        db.rollback()

    assert await shop.play(handler) == (["complete"], [1])


async def test_a_flushed_write_outlives_a_discarded_change(shop: Shop) -> None:
    def action(db: Session) -> None:
        shop.add(db)
        db.flush()
        shop.add(db, 2)

    def handler(db: Session, _: Session) -> None:
        shop.once(action, db)
        expunge(db)

    assert await shop.play(handler) == (["complete"], [1])


async def test_a_commit_within_the_action_outlives_a_later_change(shop: Shop) -> None:
    def action(db: Session) -> None:
        shop.stored(db).value = 1

    def handler(db: Session, _: Session) -> None:
        shop.once(action, db)

    assert await shop.play(handler) == (["complete"], [7])


async def test_an_entity_that_is_added_again_after_a_rollback(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        shop.once(db.add, order := Order(name=shop.name, value=1))
        db.rollback()
        db.add(order)
        db.commit()

    assert await shop.play(handler) == (["complete"], [1])


async def test_an_entity_whose_discriminator_is_an_expression(shop: Shop) -> None:
    class Base(DeclarativeBase):
        pass

    class Sized(Base):
        __table__ = Order.metadata.tables["orders"].to_metadata(Base.metadata)
        __mapper_args__ = {  # noqa: RUF012 - SQLAlchemy's convention
            "polymorphic_on": case((__table__.c.value > 9, "large"), else_="small"),
            "polymorphic_identity": "small",
        }

    def handler(db: Session, _: Session) -> None:
        shop.once(db.add, Sized(name=shop.name, value=1))
        db.commit()

    assert await shop.play(handler) == (["complete"], [1])


@pytest.mark.parametrize("has_read", [False, True])
async def test_the_rollback_of_another_session(shop: Shop, has_read: bool) -> None:
    def handler(db: Session, other: Session) -> None:
        if has_read:
            other.scalar(select(1))
        shop.add(other, 2)
        shop.once(shop.add, db)
        other.rollback()
        db.commit()

    assert await shop.play(handler) == (["complete"], [1])


async def test_another_sessions_savepoint_around_the_commit(shop: Shop) -> None:
    def handler(db: Session, other: Session) -> None:
        shop.once(shop.add, db)
        other.scalar(select(1))
        db.commit()
        other.rollback()

    assert await shop.play(handler) == (["abandon"], [])


async def test_changes_that_predate_the_action(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        order = shop.stored(db)
        order.value = 8
        shop.add(db)
        shop.once(setattr, order, "name", order.name)
        db.rollback()

    assert await shop.play(handler) == (["complete"], [7])


@pytest.mark.parametrize("end", ["commit", "rollback"])
@pytest.mark.parametrize("together", [False, True])
async def test_many_actions(shop: Shop, end: str, together: bool) -> None:
    def add(db: Session, given: Any) -> Any:
        return [shop.add(db, it) for it in given] if together else shop.add(db, given)

    def handler(db: Session, _: Session) -> None:
        options: dict[str, Any] = {"together": together, "join": True}
        shop.worker.once_many("items", items, str, partial(add, db), **options)
        getattr(db, end)()

    items = list(range(120))
    expected = (["complete"] * 120, items) if end == "commit" else (["abandon"] * 120, [])
    assert await shop.play(handler) == expected


@pytest.mark.parametrize("has_receipt", [False, True])
async def test_without_a_key_there_is_nothing_to_join(
    shop: Shop, caplog: pytest.LogCaptureFixture, has_receipt: bool
) -> None:
    def handler(db: Session, _: Session) -> None:
        for _time in range(2):
            shop.once(lambda: lease().transaction(shop.engine, bool) if has_receipt else None)
        db.rollback()

    assert await shop.play(handler, key=None) == (["complete"] * 2, [])
    warned = [it for it in caplog.messages if "no transaction to join" in it and "receipt" in it]
    assert len(warned) == (0 if has_receipt else 1)


@pytest.mark.parametrize("commits_again", [False, True])
async def test_an_action_that_commits_and_refreshes(shop: Shop, commits_again: bool) -> None:
    """The manual names this limit: the refresh opens a savepoint around the action's end."""

    def handler(db: Session, _: Session) -> None:
        shop.once(lambda: db.refresh(shop.stored(db)))
        if commits_again:
            db.commit()

    assert await shop.play(handler) == (["complete" if commits_again else "abandon"], [7])


@pytest.mark.parametrize("count", [100, 101, 120])
async def test_many_entities_that_are_added_again_after_a_failed_commit(
    shop: Shop, count: int
) -> None:
    def handler(db: Session, _: Session) -> None:
        orders = [Order(name=shop.name, value=it) for it in range(count)]
        shop.worker.once_many("items", orders, lambda it: str(it.value), db.add, join=True)
        fail_at_insert(db)
        db.add_all(orders)
        db.commit()

    assert await shop.play(handler) == (["complete"] * count, list(range(count)))


async def test_a_merged_copy_is_not_the_actions_entity(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    def handler(db: Session, _: Session) -> None:
        shop.once(db.add, order := Order(name=shop.name, value=1))
        fail_at_insert(db)
        db.merge(order)
        db.commit()

    assert await shop.play(handler) == (["abandon"], [1])
    assert sum("`add` the same object" in it and "receipt" in it for it in caplog.messages) == 1


class Wide(DeclarativeBase):
    pass


class Row(Wide):
    __table__ = Table(
        "wide_rows",
        Wide.metadata,
        Column("id", Integer, primary_key=True),
        Column("parent", ForeignKey("wide_rows.id")),
        Column("tags", JSON),
        *(Column(f"text{it}", Text) for it in range(20)),
    )
    children = relationship("Row")


def wide_row() -> Any:
    return Row(tags=[], children=[], **{f"text{it}": uuid.uuid4().hex for it in range(20)})


def after_ten_wide_adds(shop: Shop, db: Session) -> Any:
    """Returns a stored row that already has an unflushed change."""
    Wide.metadata.create_all(shop.engine)
    db.expire_on_commit = db.autoflush = False
    db.add(row := wide_row())
    db.commit()
    row.text0 = "the handler's"
    shop.worker.once_many("rows", range(10), str, lambda _: db.add(wide_row()), join=True)
    return row


async def test_an_assignment_that_a_refresh_discards_after_wide_adds(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        row = after_ten_wide_adds(shop, db)
        shop.once(setattr, row, "text1", "the action's")
        db.refresh(row)
        db.commit()

    assert sorted((await shop.play(handler))[0]) == ["abandon"] + ["complete"] * 10


def flag_tags(row: Any) -> None:
    row.tags.append("new")
    flag_modified(row, "tags")


@pytest.mark.parametrize(
    ("action", "has_written"),
    [
        pytest.param(lambda _: None, False, id="mail"),
        pytest.param(lambda row: setattr(row, "text0", "the action's"), True, id="assign again"),
        pytest.param(lambda row: delattr(row, "text1"), True, id="delete an attribute"),
        pytest.param(flag_tags, True, id="flag"),
        pytest.param(lambda row: row.children.append(wide_row()), True, id="append"),
    ],
)
async def test_an_action_beside_a_rollback_after_wide_adds(
    shop: Shop, action: Callable[[Any], None], has_written: bool
) -> None:
    def handler(db: Session, _: Session) -> None:
        shop.once(action, after_ten_wide_adds(shop, db))
        db.rollback()

    assert (await shop.play(handler))[0].count("abandon") == 10 + has_written


async def test_a_second_change_to_a_collection(shop: Shop) -> None:
    def handler(db: Session, _: Session) -> None:
        row = after_ten_wide_adds(shop, db)
        first, second, *_rest = db.new
        row.children.append(first)
        shop.once(row.children.append, second)
        db.rollback()

    assert (await shop.play(handler))[0] == ["abandon"] * 11


@pytest.mark.parametrize("action", [flag_tags, lambda row: flag_modified(row, "text1")])
async def test_a_flag_on_a_row_that_was_assigned_an_equal_value(
    shop: Shop, action: Callable[[Any], None]
) -> None:
    def handler(db: Session, _: Session) -> None:
        row = after_ten_wide_adds(shop, db)
        row.tags = row.tags or []
        shop.once(action, row)
        db.rollback()

    assert (await shop.play(handler))[0] == ["abandon"] * 11
