"""Connections through each library that receipts support. A library is loaded at its first use."""

import contextlib
from collections.abc import AsyncIterator, Iterator
from typing import Any

import protocol
from protocol import Fields

from tenure import receipts

SCHEMES = {"postgresql": "postgresql+psycopg", "mysql": "mysql+pymysql"}


def schema(step: Fields) -> Fields:
    return {"outcome": "ok", "value": ";".join(receipts.schema(step["dialect"]))}


def url(database: Fields) -> str:
    scheme = "postgresql" if database["through"] == "psycopg" else SCHEMES[database["dialect"]]
    return "{}://{user}@127.0.0.1:{port}/{name}".format(scheme, **database)


@contextlib.contextmanager
def connect(database: Fields) -> Iterator[Any]:
    db: Any
    if database["through"] == "psycopg":
        import psycopg

        db = psycopg.connect(url(database))
    elif database["through"] == "django":
        db = on_django(database)
    else:
        from sqlalchemy import NullPool, create_engine, orm

        options = {"ssl_disabled": True} if database["dialect"] == "mysql" else {}
        db = orm.Session(create_engine(url(database), poolclass=NullPool, connect_args=options))
    with contextlib.closing(db):
        yield db


@contextlib.asynccontextmanager
async def aconnect(database: Fields) -> AsyncIterator[Any]:
    db: Any
    if database["through"] == "psycopg":
        import psycopg

        db = await psycopg.AsyncConnection.connect(url(database))
    else:
        from sqlalchemy import NullPool
        from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

        db = AsyncSession(create_async_engine(url(database), poolclass=NullPool))
    try:
        yield db
    finally:
        await db.close()


def on_django(database: Fields) -> Any:
    import pymysql
    from django.db import ConnectionHandler, connections

    pymysql.install_as_MySQLdb()
    protocol.configure_django()
    settings = {name.upper(): database[name] for name in ("name", "user", "port")}
    settings |= {"ENGINE": f"django.db.backends.{database['dialect']}", "HOST": "127.0.0.1"}
    if database["dialect"] == "mysql":
        # Django would set READ COMMITTED.
        settings["OPTIONS"] = {"isolation_level": None, "ssl_disabled": True}
    # This sets it for the current thread only.
    connections["default"] = ConnectionHandler({"default": settings})["default"]
    return connections["default"]


def begin(db: Any) -> Any:
    if hasattr(db, "begin"):
        return db.begin()
    from django.db import transaction

    return transaction.atomic()


def execute(db: Any, statement: str) -> Any:
    if hasattr(db, "cursor"):
        return db.cursor().execute(statement)
    from sqlalchemy import text

    return db.execute(text(statement))
