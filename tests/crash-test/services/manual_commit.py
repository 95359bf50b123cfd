"""A service without Tenure, on MySQL. PyMySQL turns autocommit off, and sends no BEGIN."""

import os
import sys
from contextlib import closing
from email.message import Message

import pymysql

from web import Reply, handler, serve


def connect() -> closing[pymysql.Connection]:
    port, name = int(os.environ["DB_PORT"]), os.environ["DB_NAME"]
    options = {"host": "127.0.0.1", "user": "tenure", "ssl_disabled": True}
    return closing(pymysql.connect(port=port, database=name, **options))


@handler
def unique_key(order: str, _: Message) -> Reply:
    with connect() as db:
        if db.cursor().execute("INSERT IGNORE INTO claims VALUES (%s)", [order]):
            db.cursor().execute("INSERT INTO orders VALUES (%s)", [order])
        db.commit()
    return Reply(201)


@handler
def with_timeouts(order: str, _: Message) -> Reply:
    """Wraps its writes as MariaDB's JDBC driver does for a timeout. The second has no key."""
    timeout = "SET STATEMENT max_statement_time=30 FOR"
    with connect() as db:
        db.autocommit("careless" in sys.argv)
        cursor = db.cursor()
        cursor.execute("SET @id = REVERSE(%s)", [order[::-1]])
        if cursor.execute(f"{timeout} INSERT IGNORE INTO claims VALUES (%s)", [order]):
            cursor.execute(f"{timeout} INSERT INTO orders VALUES (@id)")
        db.commit()
    return Reply(201)


serve()
