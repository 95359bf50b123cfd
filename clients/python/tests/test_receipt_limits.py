"""Receipts in a database that deadlocks, locks their table, or is a replica."""

import contextlib
import functools
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from cluster import PATIENCE
from tenure import AlreadyInProgress, InvalidArgument, ReceiptError, receipts
from test_receipts import Shop, engine, execute, on_postgresql, shop  # noqa: F401 - fixtures

on_mysql = pytest.mark.parametrize("engine", ["mysql"], indirect=True)
on_servers = pytest.mark.parametrize("engine", ["postgresql", "mysql"], indirect=True)


@contextlib.contextmanager
def locked_table(engine: sqlalchemy.Engine) -> Iterator[None]:
    """Holds the lock of a migration. The server ends it if the block hangs."""
    with engine.connect() as db:
        if engine.name == "mysql":
            execute(db, f"SET SESSION wait_timeout = {PATIENCE:.0f}")
            execute(db, "LOCK TABLES tenure_receipts WRITE")
        else:
            execute(db, f"SET idle_in_transaction_session_timeout = '{PATIENCE}s'")
            execute(db, "LOCK TABLE tenure_receipts")
        try:
            yield
            execute(db, "SELECT 1")
        finally:
            db.invalidate()


@on_mysql
def test_a_deadlock_in_a_batch_is_not_a_duplicate(shop: Shop) -> None:
    def consume(db: Any, key: str, value: int) -> None:
        body = functools.partial(shop.insert, value=value)
        receipts.transaction(db, shop.key, key, body, join=True, wait=PATIENCE)

    with Session(shop.engine) as rival, ThreadPoolExecutor(1) as pool:
        # InnoDB rolls back the smaller transaction.
        execute(rival, "INSERT INTO orders VALUES " + ", ".join(["('ballast', 0)"] * 100))
        consume(rival, "b", 3)
        # Django rolls back at the end of the block, and SQLAlchemy refuses the commit.
        with contextlib.suppress(ReceiptError), shop.atomic():
            consume(shop.db, "x", 1)
            consume(shop.db, "a", 2)
            blocked = pool.submit(consume, rival, "a", 2)
            with pytest.raises(ReceiptError, match="rolled back the whole transaction"):
                consume(shop.db, "b", 3)
            with contextlib.suppress(Exception):
                shop.insert(shop.db, 4)
        blocked.result()
        rival.commit()
    assert shop.rows() == [2, 3]
    with shop.atomic():
        for key, value in zip("xab", (1, 2, 3)):
            consume(shop.db, key, value)
    assert shop.rows() == [1, 2, 3]


@on_servers
def test_a_duplicate_in_a_batch_leaves_the_batch_alive(shop: Shop) -> None:
    with Session(shop.engine) as rival, rival.begin():
        receipts.transaction(rival, shop.key, "a", bool, join=True)
        with shop.atomic():
            shop.insert(shop.db, 1)
            with pytest.raises(AlreadyInProgress):
                receipts.transaction(shop.db, shop.key, "a", bool, join=True, wait=0.01)
    assert shop.rows() == [1]


@on_mysql
def test_an_adapter_that_commits_an_ended_transaction_fails_the_contract(engine: Any) -> None:
    class Joining(receipts.Adapter):
        dialect = "mysql"

        def transaction(self, fn: Any) -> Any:
            with db.begin_nested() if db.in_transaction() else db.begin():
                return fn(db)

        def query(self, tx: Any, sql: str, values: Any) -> Any:
            result = tx.exec_driver_sql(sql, tuple(values))
            return result.all() if result.returns_rows else result.rowcount

        def in_transaction(self) -> bool:
            return bool(db.in_transaction())

    with engine.connect() as db, pytest.raises(AssertionError, match="case 'ended transaction'"):
        receipts.check_adapter(Joining(), engine)


@on_servers
def test_wait_limits_the_wait_for_a_migration(shop: Shop) -> None:
    with locked_table(shop.engine), pytest.raises(AlreadyInProgress):
        receipts.transaction(shop.db, shop.key, "a", bool, wait=0.01)


@on_postgresql
def test_the_body_keeps_its_own_lock_timeout(engine: Any, key: str) -> None:
    with Session(engine) as session, session.begin():
        execute(session, "SET LOCAL lock_timeout = '7s'")
        show = sqlalchemy.text("SHOW lock_timeout")
        assert receipts.transaction(session, key, 1, lambda db: db.scalar(show), join=True) == "7s"


@on_postgresql
def test_pg8000_reports_a_lock_timeout_as_in_progress(engine: Any, key: str) -> None:
    def body(_: Any) -> None:
        with pytest.raises(AlreadyInProgress):
            receipts.transaction(other, key, 1, bool, wait=0.01)

    url = engine.url.set(drivername="postgresql+pg8000")
    other = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    receipts.transaction(engine, key, 1, body)


@on_postgresql
def test_a_session_that_routes_is_told_the_cause(engine: Any, key: str) -> None:
    class Routing(Session):
        def get_bind(self, *_: Any, **__: Any) -> Any:
            return engine if self._flushing else replica

    replica = engine.execution_options(postgresql_readonly=True)
    with Routing() as session, pytest.raises(ReceiptError, match="read-only replica"):
        receipts.transaction(session, key, 1, bool)
    replica = engine
    with Routing() as session:
        assert receipts.transaction(session, key, 1, bool) is True
    binds: Any = {sqlalchemy.Table("orders", sqlalchemy.MetaData()): engine}
    with Session(binds=binds) as unbound, pytest.raises(InvalidArgument, match="bind=engine"):
        receipts.transaction(unbound, key, 2, bool)
