"""The databases of ``tests/databases/run``, as a test sees them."""

import os
import re
import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any

import psycopg
import pymysql

from harness.relay import Relay
from harness.waiting import Failure

CONTRACT = Path(__file__).resolve().parents[2] / "docs/use/receipts.md"
EFFECTS = "CREATE TABLE effects (scope varchar(64), name varchar(64), value varchar(64))"
# The idle timeout begins with the body's statement, so that a slow machine cannot hit it earlier.
FREEZE = {
    "postgresql": """CREATE PROCEDURE with_idle_timeout(s text, n text, v text) LANGUAGE sql AS $$
        INSERT INTO effects VALUES (s, n, v); SET idle_in_transaction_session_timeout = 300 $$""",
    "mysql": """CREATE PROCEDURE with_idle_timeout(s text, n text, v text) BEGIN
        INSERT INTO effects VALUES (s, n, v); SET SESSION idle_transaction_timeout = 1; END""",
}
# with_setting changes a setting in the body. Its trigger fires during the commit, and adds the
# value of synchronous_commit at that time to the effects.
SETTINGS = """
CREATE TABLE commits (scope text, name text);
CREATE FUNCTION note_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO public.effects VALUES (NEW.scope, NEW.name, current_setting('synchronous_commit'));
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER noting AFTER INSERT ON commits INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION note_commit();
CREATE PROCEDURE with_setting(s text, n text, v text, setting text, wanted text) LANGUAGE sql AS $$
    INSERT INTO effects VALUES (s, n, v);
    INSERT INTO commits VALUES (s, n);
    SELECT set_config(setting, wanted, true) $$"""
PARTITION = """CREATE TABLE part{0} PARTITION OF tenure_receipts
    FOR VALUES WITH (MODULUS 2, REMAINDER {0})"""
WAITING = {
    "postgresql": "SELECT 1 FROM pg_stat_activity WHERE datname = %s AND wait_event_type = 'Lock'",
    "mysql": """SELECT 1 FROM information_schema.processlist
        WHERE db = %s AND id != CONNECTION_ID() AND info LIKE '%%INTO tenure_receipts%%'""",
}
COMMIT = re.compile(rb"(?i)(?<![a-z_])commit(?![a-z_])")


def schema(dialect: str) -> str:
    """The table as the manual has it."""
    return CONTRACT.read_text().partition(f"```sql\n-- {dialect}\n")[2].partition("```")[0]


class Database:
    """A new database with receipts and effects. ``empty`` names one without tables."""

    def __init__(self, dialect: str) -> None:
        port = os.environ.get(f"TENURE_TEST_{dialect.upper()}_PORT")
        if port is None:
            raise Failure("receipts need databases: run pytest through tests/databases/run")
        self.dialect, self.port = dialect, int(port)
        self.name = f"tenure_{secrets.token_hex(4)}"
        self.empty = f"{self.name}_empty"
        self._connection = self._connect("tenure")
        for name in (self.name, self.empty):
            self.run(f"CREATE DATABASE {name}")
        self.close()
        self._connection = self._connect(self.name)
        for statement in (schema(dialect), EFFECTS, FREEZE[dialect]):
            self.run(statement)
        if dialect == "postgresql":
            self.run(SETTINGS)

    @cached_property
    def spare(self) -> Database:
        """A second database, for scenarios that replace the table."""
        return Database(self.dialect)

    def replace_table(self, is_partitioned: bool) -> None:
        self.run("DROP TABLE tenure_receipts")
        partitioning = " PARTITION BY HASH (step)" if is_partitioned else ""
        self.run(schema(self.dialect).replace("\n);", f"\n){partitioning};"))
        for remainder in range(2 * is_partitioned):
            self.run(PARTITION.format(remainder))

    def _connect(self, name: str) -> Any:
        options: dict[str, Any] = {"host": "127.0.0.1", "port": self.port, "user": "tenure"}
        if self.dialect == "mysql":
            return pymysql.connect(database=name, autocommit=True, **options)
        return psycopg.connect(dbname=name, autocommit=True, **options)

    def close(self) -> None:
        self._connection.close()
        if "spare" in vars(self):
            self.spare.close()

    def run(self, statement: str, *parameters: object) -> list[tuple[Any, ...]]:
        with self._connection.cursor() as cursor:
            cursor.execute(statement, parameters or None)
            return list(cursor.fetchall()) if cursor.description else []

    @contextmanager
    def migration(self) -> Iterator[None]:
        """Holds the lock that a change of the table's definition takes."""
        lock = {
            "postgresql": "LOCK TABLE tenure_receipts",
            "mysql": "LOCK TABLES tenure_receipts WRITE",
        }
        with closing(self._connect(self.name)) as connection, connection.cursor() as cursor:
            cursor.execute("BEGIN")
            cursor.execute(lock[self.dialect])
            yield

    def has_waiter(self) -> bool:
        return bool(self.run(WAITING[self.dialect], self.name))


class Tap(Relay):
    """Watches one connection to a database. It can lose the ``request`` or the ``answer`` of a
    commit, and then ends the connection."""

    def __init__(self, database: Database, loses: str | None) -> None:
        self.requests: list[bytes] = []
        """What the client sent in each round trip."""
        self._loses = loses
        self._is_answered = True
        super().__init__(f"127.0.0.1:{database.port}")
        self.port = int(self.address.rpartition(":")[2])

    def forwards(self, data: bytes, is_request: bool) -> bool:
        if is_request:
            self.requests.append(data if self._is_answered else self.requests.pop() + data)
        self._is_answered = not is_request
        is_commit = any(map(COMMIT.search, self.since_claim()))
        return not (is_commit and self._loses == ("request" if is_request else "answer"))

    def since_claim(self) -> list[bytes]:
        claims = (at for at, sent in enumerate(self.requests) if b"tenure_receipts" in sent)
        return self.requests[next(claims, len(self.requests)) :]
