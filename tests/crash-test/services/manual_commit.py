"""A service without Tenure, on MySQL. PyMySQL turns autocommit off, and sends no BEGIN."""

from __future__ import annotations

import os
from contextlib import closing
from email.message import Message

import pymysql

from web import Reply, handler, serve


@handler
def unique_key(order: str, _: Message) -> Reply:
    port, name = int(os.environ["DB_PORT"]), os.environ["DB_NAME"]
    options = {"host": "127.0.0.1", "user": "tenure", "ssl_disabled": True}
    with closing(pymysql.connect(port=port, database=name, **options)) as db:
        if db.cursor().execute("INSERT IGNORE INTO claims VALUES (%s)", [order]):
            db.cursor().execute("INSERT INTO orders VALUES (%s)", [order])
        db.commit()
    return Reply(201)


serve()
