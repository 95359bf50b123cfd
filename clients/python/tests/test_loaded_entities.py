"""Locks and actions on SQLAlchemy entities that a session has loaded before them."""

import asyncio
import contextlib
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from functools import partial
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
import sqlalchemy
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient
from sqlalchemy import JSON, ForeignKey, Numeric, String, event, select, update
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.ext.mutable import MutableDict
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    mapped_column,
    relationship,
    sessionmaker,
)
from sqlalchemy.orm.attributes import flag_modified
from sqlalchemy.orm.exc import StaleDataError

import tenure
from cluster import PATIENCE
from tenure.asgi import Idempotency
from tenure.fastapi import session_dependency
from test_receipts import Undo, engine, on_postgresql  # noqa: F401 - a fixture


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "loaded_accounts"
    notes: Mapped[dict[str, int]] = mapped_column(JSON(), default=dict)
    name: Mapped[str] = mapped_column(String(64), primary_key=True)
    balance: Mapped[int] = mapped_column(default=0)
    seen: Mapped[int] = mapped_column(default=0)
    tags: Mapped[dict[str, int]] = mapped_column(MutableDict.as_mutable(JSON()), default=dict)


class Page(Base):
    __tablename__ = "loaded_pages"
    name: Mapped[str] = mapped_column(String(64), primary_key=True)
    text: Mapped[int] = mapped_column(default=0)
    version: Mapped[int] = mapped_column()
    __mapper_args__ = {"version_id_col": version}  # noqa: RUF012 - SQLAlchemy's declaration


class Product(Base):
    __tablename__ = "loaded_products"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    price: Mapped[Decimal] = mapped_column(Numeric(10, 2))
    owner_name: Mapped[str] = mapped_column(ForeignKey(Account.name))
    owner: Mapped[Account] = relationship(lazy="joined")


class Book(Product):
    __tablename__ = "loaded_books"
    id: Mapped[uuid.UUID] = mapped_column(ForeignKey(Product.id), primary_key=True)
    copies: Mapped[int] = mapped_column("in_stock", default=0)


class Bank:
    """One account and its lock."""

    def __init__(self, client: tenure.Client, bind: sqlalchemy.Engine, key: str) -> None:
        self.client, self.engine, self.key = client, bind, key
        self.sessions = sessionmaker(bind, expire_on_commit=False)
        self.lock = partial(client.lock, "accounts", key)
        self.query = select(Account).filter_by(name=key)
        Base.metadata.create_all(bind)
        with self.sessions.begin() as db:
            db.add(Account(name=key))

    def load(self, db: Session) -> Account:
        return db.scalars(self.query).one()

    def change(self, **values: object) -> None:
        """As the lock's previous holder."""
        with self.engine.begin() as connection:
            connection.execute(update(Account).filter_by(name=self.key).values(**values))

    def stored(self) -> tuple[int, int] | None:
        with self.sessions() as db:
            found = db.get(Account, self.key)
            return None if found is None else (found.balance, found.seen)

    def plain_dependency(self) -> Iterator[Session]:
        with self.sessions() as db:
            yield db

    def statements(self) -> list[str]:
        sent: list[str] = []
        event.listen(self.engine, "before_cursor_execute", lambda *args: sent.append(args[2]))
        return sent


@pytest.fixture
def bank(client: tenure.Client, engine: sqlalchemy.Engine, key: str) -> Bank:  # noqa: F811
    return Bank(client, engine, key)


def in_thread[T](function: Callable[[], T]) -> T:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result(PATIENCE)


@on_postgresql
@pytest.mark.parametrize("read", ["query", "get", "attribute"])
@pytest.mark.parametrize("dependency", ["plain", "session_dependency", "with a receipt"])
def test_concurrent_deposits_all_count(
    bank: Bank, cluster: Any, dependency: str, read: str
) -> None:
    get_db = bank.plain_dependency if dependency == "plain" else session_dependency(bank.sessions)
    app, all_have_loaded = FastAPI(), threading.Barrier(4)
    if dependency == "with a receipt":
        app.add_middleware(
            Idempotency,
            client=tenure.AsyncClient(cluster.endpoints),
            service="bank",
            principal=lambda _: "ada",
            receipt=bank.sessions,
        )

    def current(db: Session = Depends(get_db)) -> Account:  # noqa: B008
        account = bank.load(db)
        all_have_loaded.wait(PATIENCE)
        return account

    @app.post("/")
    def deposit(account: Any = Depends(current), db: Session = Depends(get_db)) -> None:  # noqa: B008
        with bank.lock():
            if read != "attribute":
                account = bank.load(db) if read == "query" else db.get(Account, bank.key)
            account.balance += 1
        db.commit()

    with TestClient(app) as http, ThreadPoolExecutor(4) as pool:
        keys = [{"Idempotency-Key": f"{bank.key}-{n}"} for n in range(4)]
        assert set(pool.map(lambda it: http.post("/", headers=it).status_code, keys)) == {200}
    assert bank.stored() == (4, 0)


@on_postgresql
@pytest.mark.anyio
@pytest.mark.parametrize("has_committed", [False, True])
async def test_an_async_session_reads_current_values_without_awaiting(
    bank: Bank, cluster: Any, has_committed: bool
) -> None:
    bind = create_async_engine(bank.engine.url, poolclass=sqlalchemy.NullPool)
    client, db = tenure.AsyncClient(cluster.endpoints), AsyncSession(bind, expire_on_commit=False)
    async with client, db:
        account = (await db.scalars(bank.query)).one()
        if has_committed:
            await db.commit()
        bank.change(balance=10, seen=1)
        async with client.lock("accounts", bank.key):
            assert db.in_transaction() != has_committed
            account.balance += 1
        await db.commit()
    assert (account.seen, bank.stored()) == (1, (11, 1))


@on_postgresql
def test_a_change_from_before_the_lock_stays_pending(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        account.seen = 7
        bank.change(balance=10, seen=1)
        with bank.lock():
            assert (account.balance, account.seen, list(db.dirty)) == (10, 7, [account])
        db.commit()
    assert bank.stored() == (10, 7)


@on_postgresql
def test_a_block_may_overwrite_a_value_that_it_has_not_read(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        bank.change(balance=10, seen=1)
        with bank.lock():
            account.seen = 2
        db.commit()
    assert (account.balance, bank.stored()) == (10, (10, 2))


@on_postgresql
def test_a_block_can_begin_a_transaction_and_change_a_mutable_value(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        db.commit()
        bank.change(tags={"a": 1})
        with bank.lock(), db.begin():
            account.tags["b"] = 2
        db.refresh(account)
        assert account.tags == {"a": 1, "b": 2}


@on_postgresql
def test_a_change_inside_a_plain_json_value_survives_the_lock(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        account.notes["a"] = 1
        with bank.lock():
            flag_modified(account, "notes")
        db.commit()
        db.refresh(account)
        assert account.notes == {"a": 1}


@on_postgresql
def test_a_plain_json_value_cannot_overwrite_a_newer_one(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        bank.change(notes={"a": 1})
        with bank.lock():
            account.notes = {**account.notes, "b": 2}
        with pytest.raises(tenure.StaleSnapshot):
            db.commit()


@on_postgresql
def test_no_row_is_read_without_the_settings_of_the_sessions_transactions(bank: Bank) -> None:
    with bank.sessions() as db:
        db.execute(sqlalchemy.text("SET LOCAL app.tenant = 'a'"))
        account = bank.load(db)
        db.commit()
        sent = bank.statements()
        with bank.lock():
            assert (account.balance, sent) == (0, [])


@on_postgresql
def test_a_row_that_the_previous_holder_has_deleted_is_gone(bank: Bank) -> None:
    with bank.sessions() as db:
        account = bank.load(db)
        with bank.engine.begin() as connection:
            connection.execute(sqlalchemy.delete(Account).filter_by(name=account.name))
        with bank.lock():
            assert db.get(Account, bank.key) is None


@on_postgresql
@pytest.mark.parametrize("is_reloaded", [True, False])
def test_a_value_that_the_database_has_converted_is_no_conflict(
    bank: Bank, is_reloaded: bool
) -> None:
    def sell() -> None:
        with bank.lock():
            assert "price" in vars(book)
            book.price = Decimal(2)
        db.commit()

    with bank.sessions() as db:
        db.add(book := Book(id=str(uuid.uuid4()), price=1.234, owner_name=bank.key))
        db.commit()
        sell() if is_reloaded else in_thread(sell)
        assert db.scalar(select(Book.price).filter_by(id=book.id)) == 2


@on_postgresql
def test_a_reload_of_a_subclass_keeps_the_changes_of_a_related_entity(bank: Bank) -> None:
    with bank.sessions.begin() as other:
        other.add(Book(id=(name := uuid.uuid4()), price=1, owner_name=bank.key))
    with bank.sessions() as db:
        book = db.get_one(Book, name)
        book.owner.seen = 7
        with bank.sessions.begin() as other:
            other.get_one(Book, name).copies = 3
        with bank.lock():
            assert (book.copies, book.owner.seen) == (3, 7)


@on_postgresql
def test_a_version_counter_still_detects_a_conflict(bank: Bank) -> None:
    with bank.sessions() as db:
        db.add(page := Page(name=bank.key))
        db.commit()
        with bank.sessions.begin() as other:
            other.get_one(Page, bank.key).text = 1
        with bank.lock():
            page.text = 2
        with pytest.raises(StaleDataError):
            db.commit()


@on_postgresql
def test_the_session_of_another_thread_is_not_touched(bank: Bank) -> None:
    def notify(account: Account, _: Session) -> int:
        with bank.lock():
            return account.balance

    with bank.sessions() as db:
        account = bank.load(db)
        bank.change(balance=10)
        sent = bank.statements()
        assert (in_thread(partial(notify, account, db)), sent) == (0, [])


@on_postgresql
@pytest.mark.anyio
async def test_the_session_of_another_task_is_not_touched(bank: Bank, cluster: Any) -> None:
    async def notify(account: Account, _: AsyncSession) -> int:
        async with client.lock("accounts", bank.key):
            return account.balance

    bind = create_async_engine(bank.engine.url, poolclass=sqlalchemy.NullPool)
    async with tenure.AsyncClient(cluster.endpoints) as client, AsyncSession(bind) as db:
        account = (await db.scalars(bank.query)).one()
        bank.change(balance=10)
        assert set(await asyncio.gather(notify(account, db), notify(account, db))) == {0}


@on_postgresql
@pytest.mark.anyio
async def test_the_session_of_another_request_is_not_touched(bank: Bank) -> None:
    """The worker thread of one request's dependency goes on to run another request's handler."""

    def handler() -> None:
        with bank.lock():
            bank.client.once("mails", bank.key, lambda: others[0].delete(others[1]))

    with bank.sessions() as db:
        others: list[Any] = [db, await anyio.to_thread.run_sync(bank.load, db)]
        sent = bank.statements()
        await anyio.to_thread.run_sync(handler)
        assert sent == []
        assert isinstance(bank.client.get("mails", bank.key), tenure.RecordComplete)


@on_postgresql
@pytest.mark.parametrize("reason", ["thread", "size", "stream", "detached"])
@pytest.mark.parametrize("changed", ["balance", "seen"])
def test_an_entity_that_is_not_reloaded_cannot_overwrite_a_newer_value(
    bank: Bank, reason: str, changed: str
) -> None:
    def deposit() -> None:
        with bank.lock():
            db.add(account)
            account.balance += 1
        db.commit()

    with bank.sessions() as db:
        account = bank.load(db)
        others = [Account(name=f"{bank.key}-{n}") for n in range(500 if reason == "size" else 0)]
        db.add_all(others)
        db.flush()
        if reason == "stream":
            db.scalars(bank.query.execution_options(yield_per=1)).all()
        elif reason == "detached":
            db.expunge(account)
        bank.change(**{changed: 10})
        refusal = pytest.raises(tenure.StaleSnapshot, match=r"Account\.balance.*refresh")
        with refusal if changed == "balance" else contextlib.nullcontext():
            in_thread(deposit) if reason == "thread" else deposit()
    assert bank.stored() == ((10, 0) if changed == "balance" else (1, 10))


@pytest.mark.parametrize("engine", ["mysql"], indirect=True)
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_mysql_loses_no_deposit(bank: Bank, level: str) -> None:
    with Session(bank.engine.execution_options(isolation_level=level)) as db:
        account = bank.load(db)
        bank.change(balance=10)
        with bank.lock():
            account.balance += 1
        with contextlib.suppress(tenure.StaleSnapshot):
            db.commit()
    assert bank.stored() == (11 if level == "READ COMMITTED" else 10, 0)


@on_postgresql
def test_an_entity_that_the_block_loads_costs_no_statement(bank: Bank) -> None:
    sent = bank.statements()
    with bank.sessions() as db, bank.lock():
        bank.load(db).balance += 1
        db.commit()
    assert [it.split()[0] for it in sent] == ["SELECT", "UPDATE"]


@on_postgresql
@pytest.mark.parametrize("handler", ["blocking", "service", "async"])
def test_an_action_that_only_deletes_runs_again_after_a_rollback(bank: Bank, handler: str) -> None:
    app, failures = FastAPI(), [Undo()]

    def current(db: Session = Depends(bank.plain_dependency)) -> Account:  # noqa: B008
        return bank.load(db)

    def service(db: Session = Depends(bank.plain_dependency)) -> object:  # noqa: B008
        return SimpleNamespace(store=SimpleNamespace(db=db, accounts=[bank.load(db)]))

    def finish(db: Session) -> None:
        if failures:
            raise failures.pop()
        db.commit()

    @app.post("/blocking")
    def close(account: Any = Depends(current), db: Any = Depends(bank.plain_dependency)) -> None:  # noqa: B008
        bank.client.once("webhooks", bank.key, lambda: db.delete(account), wait=5)
        finish(db)

    @app.post("/service")
    def close_through(it: Any = Depends(service)) -> None:  # noqa: B008
        bank.client.once(
            "webhooks", bank.key, lambda: it.store.db.delete(*it.store.accounts), wait=5
        )
        finish(it.store.db)

    @app.post("/async")
    async def close_in_task(it: Any = Depends(service)) -> None:  # noqa: B008
        close_through(it)

    with TestClient(app, raise_server_exceptions=False) as http:
        assert [http.post(f"/{handler}").status_code for _ in range(2)] == [500, 200]
    assert bank.stored() is None
