"""The statements and error codes of each database. All clients share them: see the manual's page
on the receipt protocol."""

import enum
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tenure.errors import InvalidArgument


class Fault(enum.Enum):
    """What an error of the database means for a receipt."""

    DUPLICATE = enum.auto()
    CONFLICT = enum.auto()
    """A serialization failure or a deadlock. The transaction cannot commit."""
    CONSTRAINT = enum.auto()
    LOCK_TIMEOUT = enum.auto()
    NO_TABLE = enum.auto()
    NO_SAVEPOINT = enum.auto()
    """The database has ended the transaction that had the savepoint."""
    READ_ONLY = enum.auto()


TABLE = "tenure_receipts"
INDEX = "tenure_receipts_written_at"


@dataclass(frozen=True, eq=False)
class Dialect:
    """Parameters are written ``?``, and the name of the table ``{table}``."""

    schema: tuple[str, ...]
    claim: str
    store: str
    read: str
    sweep: str
    faults: Mapping[str, Fault]
    """By a pattern for the error's code."""
    count: str = ""
    """How many rows the sweep has deleted."""
    limit_wait: str = ""
    """Limits the wait for locks in this transaction, and returns the previous limit."""

    @property
    def peek(self) -> str:
        """As ``read``, but it takes no row lock. MySQL waits ``{wait}`` seconds for the table."""
        statement = self.read.removesuffix(" LOCK IN SHARE MODE")
        if self is not MYSQL:
            return statement
        # Only MariaDB runs the first comment, and only MySQL knows the hint.
        return (
            "/*M! SET STATEMENT lock_wait_timeout = {wait:d} FOR */ "
            "SELECT /*+ SET_VAR(lock_wait_timeout = {wait:d}) */" + statement.removeprefix("SELECT")
        )

    @property
    def unclaim(self) -> str:
        """Deletes the receipt that ``read`` would find."""
        return "DELETE FROM {table}" + self.peek.partition("FROM {table}")[2]  # noqa: S608

    def table(self, schema: str | None) -> str:
        if schema is None:
            return TABLE
        if not isinstance(schema, str) or not schema or "\0" in schema or self is SQLITE:
            raise InvalidArgument("must be the name of a schema of PostgreSQL or MySQL", "schema")
        quote = "`" if self is MYSQL else '"'
        return f"{quote}{schema.replace(quote, quote * 2)}{quote}.{TABLE}"

    def create(self, table: str) -> list[str]:
        return [statement.format(table=table) for statement in self.schema]

    def bind(self, value: str | bytes | None) -> str | bytes | None:
        """Bytes travel as hex. On MySQL text does too, whatever the connection's character set."""
        if self is MYSQL and isinstance(value, str):
            value = value.encode()
        return value.hex() if isinstance(value, bytes) and self is not SQLITE else value

    def text(self, column: str | None) -> str | None:
        return bytes.fromhex(column).decode() if column and self is MYSQL else column

    def fault(self, codes: Sequence[object]) -> Fault | None:
        for pattern, fault in self.faults.items():
            if any(re.fullmatch(pattern, str(code)) for code in codes):
                return fault
        return None


_INDEX = f"CREATE INDEX IF NOT EXISTS {INDEX} ON {{table}} (written_at)"

POSTGRESQL = Dialect(
    schema=(
        """CREATE TABLE IF NOT EXISTS {table} (
  scope text COLLATE "C" NOT NULL,
  key text COLLATE "C" NOT NULL,
  step text COLLATE "C" NOT NULL,
  fingerprint text,
  attempt text NOT NULL,
  result bytea,
  result_type text,
  result_attributes text,
  written_at timestamptz NOT NULL,
  PRIMARY KEY (scope, key, step)
)""",
        _INDEX,
    ),
    # A statement waits for its table while it is parsed, so it cannot set its own limit.
    limit_wait="""WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS timeout)
        SELECT timeout, set_config('lock_timeout', CAST(? AS text), true) AS limited
        FROM previous""",
    # It restores the timeout, so that the limit does not apply to the body.
    claim="""WITH claim AS (
          INSERT INTO {table} (scope, key, step, fingerprint, attempt, written_at)
          VALUES (CAST(? AS text), CAST(? AS text), CAST(? AS text), CAST(? AS text),
            CAST(? AS text), statement_timestamp())
          ON CONFLICT (scope, key, step) DO NOTHING
          RETURNING set_config('tenure.claims',
            left(concat(attempt, current_setting('tenure.claims', true)), 3200), true))
        SELECT CAST(inserted AS text) AS claimed,
          (pg_identify_object(CAST('pg_class' AS regclass),
            CAST(CAST(? AS text) AS regclass), 0)).identity AS receipts,
          set_config('lock_timeout', CAST(? AS text), true) AS restored
        FROM (SELECT count(*) AS inserted FROM claim) AS counted""",
    # An upsert takes no predicate lock, so SERIALIZABLE transactions of other keys do not abort.
    store="""WITH own AS (SELECT CAST(? AS text) AS scope, CAST(? AS text) AS key,
          CAST(? AS text) AS step, CAST(? AS text) AS attempt)
        INSERT INTO {table} AS r
          (scope, key, step, attempt, result, result_type, result_attributes, written_at)
        SELECT scope, key, step, '', decode(CAST(? AS text), 'hex'), CAST(? AS text),
          CAST(? AS text), statement_timestamp() FROM own
        WHERE CASE WHEN strpos(current_setting('tenure.claims', true), attempt) > 0 THEN true
          ELSE (SELECT attempt FROM {table}
            WHERE (scope, key, step) = (own.scope, own.key, own.step)) = attempt END
        ON CONFLICT (scope, key, step) DO UPDATE SET result = excluded.result,
          result_type = excluded.result_type, result_attributes = excluded.result_attributes
        WHERE r.attempt = (SELECT attempt FROM own) AND r.result IS NULL
        RETURNING attempt, CASE current_setting('synchronous_commit')
          WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END AS raised""",
    read="""SELECT fingerprint, attempt, encode(result, 'hex') AS result, result_type,
          result_attributes FROM {table}
        WHERE scope = CAST(? AS text) AND key = CAST(? AS text) AND step = CAST(? AS text)""",
    sweep="""WITH due AS MATERIALIZED (
          SELECT scope, key, step FROM {table}
          WHERE written_at < now() - make_interval(secs => CAST(CAST(? AS text) AS float8))
          LIMIT CAST(CAST(? AS text) AS int8) FOR UPDATE SKIP LOCKED),
        gone AS (DELETE FROM {table} AS r USING due
          WHERE (r.scope, r.key, r.step) = (due.scope, due.key, due.step) RETURNING 1)
        SELECT CAST(count(*) AS text) AS deleted FROM gone""",
    faults={
        "40001|40P01": Fault.CONFLICT,
        "23...": Fault.CONSTRAINT,
        "55P03": Fault.LOCK_TIMEOUT,
        "42P01": Fault.NO_TABLE,
        "25006": Fault.READ_ONLY,
    },
)

MYSQL = Dialect(
    schema=(
        """CREATE TABLE IF NOT EXISTS {table} (
  scope VARBINARY(512) NOT NULL,
  `key` VARBINARY(1020) NOT NULL,
  step VARBINARY(256) NOT NULL,
  fingerprint VARBINARY(128),
  attempt VARBINARY(32) NOT NULL,
  result MEDIUMBLOB,
  result_type VARBINARY(255),
  result_attributes MEDIUMBLOB,
  written_at DATETIME(6) NOT NULL,
  PRIMARY KEY (scope, `key`, step),
  INDEX tenure_receipts_written_at (written_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC""",
    ),
    # Only MariaDB runs the comment.
    claim="""/*M! SET STATEMENT innodb_lock_wait_timeout = {wait:d},
          lock_wait_timeout = {wait:d} FOR */
        INSERT IGNORE INTO {table} (scope, `key`, step, fingerprint, attempt, written_at)
        VALUES (UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UTC_TIMESTAMP(6))""",
    store="""UPDATE {table}
        SET result = UNHEX(?), result_type = UNHEX(?), result_attributes = UNHEX(?)
        WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step = UNHEX(?) AND attempt = UNHEX(?)
          AND result IS NULL""",
    # A plain read may use a snapshot from before the other commit.
    read="""SELECT HEX(fingerprint) AS fingerprint, HEX(attempt) AS attempt, HEX(result) AS result,
          HEX(result_type) AS result_type, HEX(result_attributes) AS result_attributes FROM {table}
        WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step = UNHEX(?) LOCK IN SHARE MODE""",
    sweep="""DELETE FROM {table}
        WHERE written_at < UTC_TIMESTAMP(6) - INTERVAL {microseconds:d} MICROSECOND
        ORDER BY written_at LIMIT {batch:d}""",
    count="SELECT CAST(ROW_COUNT() AS CHAR) AS deleted",
    faults={
        "1062": Fault.DUPLICATE,
        "1020|1213": Fault.CONFLICT,
        "1205": Fault.LOCK_TIMEOUT,
        "1146": Fault.NO_TABLE,
        "1305": Fault.NO_SAVEPOINT,
        "1290|1792|1836": Fault.READ_ONLY,
    },
)

SQLITE = Dialect(
    schema=(
        """CREATE TABLE IF NOT EXISTS {table} (
  scope TEXT NOT NULL,
  key TEXT NOT NULL,
  step TEXT NOT NULL,
  fingerprint TEXT,
  attempt TEXT NOT NULL,
  result BLOB,
  result_type TEXT,
  result_attributes TEXT,
  written_at TEXT NOT NULL,
  PRIMARY KEY (scope, key, step)
)""",
        _INDEX,
    ),
    claim="""INSERT INTO {table} (scope, key, step, fingerprint, attempt, written_at)
        VALUES (?, ?, ?, ?, ?, datetime('now')) ON CONFLICT (scope, key, step) DO NOTHING""",
    store="""UPDATE {table} SET result = ?, result_type = ?, result_attributes = ?
        WHERE scope = ? AND key = ? AND step = ? AND attempt = ? AND result IS NULL""",
    read="""SELECT fingerprint, attempt,
          CASE WHEN result IS NOT NULL THEN hex(result) END AS result,
          result_type, result_attributes FROM {table} WHERE scope = ? AND key = ? AND step = ?""",
    sweep="""DELETE FROM {table} WHERE rowid IN (SELECT rowid FROM {table}
        WHERE written_at < datetime(julianday('now') - {microseconds:d} / 86400e6)
        LIMIT {batch:d})""",
    count="SELECT changes() AS deleted",
    faults={
        "FOREIGN KEY constraint failed": Fault.CONSTRAINT,
        "database (table )?is locked.*": Fault.LOCK_TIMEOUT,
        "no such table.*": Fault.NO_TABLE,
        "no such savepoint.*": Fault.NO_SAVEPOINT,
        "attempt to write a readonly database": Fault.READ_ONLY,
    },
)

_DIALECTS = {"postgresql": POSTGRESQL, "mysql": MYSQL, "mariadb": MYSQL, "sqlite": SQLITE}


def dialect_of(name: str) -> Dialect:
    if name not in _DIALECTS:
        raise InvalidArgument(f"receipts support {', '.join(_DIALECTS)}, not {name!r}", "dialect")
    return _DIALECTS[name]
