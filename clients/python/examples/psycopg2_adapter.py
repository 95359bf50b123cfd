"""Receipts through psycopg2: ``lease.transaction(Psycopg2(connection), body)``."""

from collections.abc import Callable, Sequence
from typing import Any

from tenure import receipts


class Psycopg2(receipts.Adapter):
    dialect = "postgresql"

    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def transaction[T](self, fn: Callable[[Any], T]) -> T:
        with self.connection, self.connection.cursor() as cursor:
            return fn(cursor)

    def query(self, tx: Any, sql: str, values: Sequence[Any]) -> receipts.Rows:
        tx.execute(sql, values)
        return tx.fetchall() if tx.description else []
