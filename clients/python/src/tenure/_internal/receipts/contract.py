"""The contract test for adapters. It needs a database with the table of receipts, and no cluster.

An *effect* is a further row in that table, under a random scope that is deleted at the end.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tenure._internal.receipts import drivers, protocol
from tenure._internal.receipts.database import Database
from tenure._internal.receipts.dialects import MYSQL, POSTGRESQL
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.receipts.protocol import Name, Payloads, Transaction
from tenure.answers import Payload
from tenure.errors import AlreadyInProgress, FingerprintMismatch
from tenure.receipts.adapter import Adapter

Body = Callable[[Any], Coroutine[Any, Any, object]]
RESULT = Payload(bytes(range(256)), "application/octet-stream", {"é": "'"})
TIMEOUT = 30.0
NESTING_WAIT = 3.0
"""For how many seconds a nested transaction may wait for the only connection of a pool."""
HEAD_START = 0.1
"""For how many seconds a racing call gets to reach the receipt. A slower one must pass, too."""


class _Undo(Exception):
    pass


class _Direct(Transaction):
    """A transaction whose body uses the adapter, and so is a coroutine with any adapter."""

    async def run_body(self, database: Database, tx: Any) -> Payload:
        await self.body(tx)
        return RESULT


class _Threads:
    """Runs work on the second connection."""

    def __init__(self, db: Any, pool: ThreadPoolExecutor) -> None:
        self._db, self._pool = db, pool

    def start(self, work: drivers.Work[Any]) -> object:
        self._started = self._pool.submit(drivers.run, self._db, work)
        time.sleep(HEAD_START)
        return None

    def result(self) -> Any:
        return self._started.result(TIMEOUT)


class _Tasks:
    """As :class:`_Threads`."""

    def __init__(self, db: Any) -> None:
        self._db = db

    def start(self, work: drivers.Work[Any]) -> object:
        self._started = asyncio.ensure_future(drivers.arun(self._db, work))
        return asyncio.sleep(HEAD_START)

    def result(self) -> Any:
        return asyncio.wait_for(self._started, TIMEOUT)


def check(db: Any, other: Any, schema: str | None) -> None:
    with ThreadPoolExecutor(1) as pool:
        drivers.run(db, lambda database: _Contract(database, _Threads(other, pool), schema).run())


async def acheck(db: Any, other: Any, schema: str | None) -> None:
    await drivers.arun(db, lambda database: _Contract(database, _Tasks(other), schema).run())


def _require(condition: object, rule: str) -> None:
    if not condition:
        raise AssertionError(rule)


async def _error_of(work: Awaitable[object]) -> Exception | None:
    try:
        await work
    except Exception as error:  # noqa: BLE001 - the caller checks it
        return error
    return None


async def _within(seconds: float, work: Awaitable[object]) -> None:
    # This stays in the task, where a library may keep its open transaction.
    async with asyncio.timeout(seconds):
        await work


async def _nothing(_: Any) -> None:
    pass


class _Contract:
    def __init__(self, database: Database, other: _Threads | _Tasks, schema: str | None) -> None:
        self._database, self._other, self._schema = database, other, schema
        self._table = database.dialect.table(schema)
        self._scope = f"contract-{os.urandom(8).hex()}"
        self._param = "UNHEX(?)" if database.dialect is MYSQL else "CAST(? AS text)"

    async def run(self) -> None:
        cases = [self.values, self.commit, self.replay, self.rollback, self.failed_statement]
        cases += [self.race, self.sweep, self.nesting]
        if self._database.dialect is POSTGRESQL:
            cases += [self.one_transaction, self.bounded_wait, self.refused_commit]
        elif self._database.dialect is MYSQL:
            cases += [self.caught_deadlock, self.ended_transaction]
        try:
            for case in cases:
                if (error := await _error_of(case())) is not None:
                    name = case.__name__.replace("_", " ")
                    raise AssertionError(f"the adapter fails the case '{name}': {error}") from error
        finally:
            await _error_of(self._sql(f"DELETE FROM {{table}} WHERE scope = {self._param}"))  # noqa: S608

    async def _sql(self, statement: str) -> None:
        execute, table = self._database.execute, self._table
        await self._database.transaction(lambda tx: execute(tx, statement, table, self._scope))

    def _call(
        self, key: str, body: Body = _nothing, fingerprint: str = "a" * 64, wait: float = TIMEOUT
    ) -> Transaction:
        name = Name(self._scope, key, "")
        return _Direct(Ledger(), name, fingerprint, body, Payloads(), wait, self._schema)

    async def _effect(self, tx: Any, key: str) -> None:
        dialect, values = self._database.dialect, [self._scope, key, "effect", None, "0"]
        values += [self._table, "0"] if dialect is POSTGRESQL else []
        await self._database.execute(tx, dialect.claim, self._table, *values, wait=1)

    def _has(self, key: str, step: str) -> drivers.Work[bool]:
        async def has(database: Database) -> bool:
            name, read = Name(self._scope, key, step), protocol.read
            return bool(
                await database.transaction(lambda tx: read(database, tx, self._table, name))
            )

        return has

    async def _start(self, tx: Any, work: drivers.Work[Any]) -> None:
        await self._database.call(tx, lambda _: self._other.start(work))

    async def _result(self, tx: Any) -> Any:
        return await self._database.call(tx, lambda _: self._other.result())

    async def values(self) -> None:
        database, given = self._database, ["é'\\ %s ? $1 :p1 😀", "", None]
        column = "HEX(UNHEX(?))" if database.dialect is MYSQL else self._param
        select = f"SELECT {column} AS a, {column} AS b, {column} AS c"
        row, _ = await database.transaction(lambda tx: database.execute(tx, select, "", *given))
        _require(list(map(database.dialect.text, row or ())) == given, f"{given} became {row}")
        _require(not await self._has("none", "")(database), "no match must give no rows")

    async def commit(self) -> None:
        result = await self._call("commit", lambda tx: self._effect(tx, "commit")).run(
            self._database
        )

        async def from_the_other_connection(tx: Any) -> Any:
            await self._start(tx, self._has("commit", "effect"))
            return await self._result(tx)

        is_visible = await self._database.transaction(from_the_other_connection)
        _require(result == RESULT and is_visible, "the transaction must commit")

    async def replay(self) -> None:
        call = self._call("commit")
        _require(await call.run(self._database) == RESULT, "the result must be unchanged")
        _require(call.found, "the body must not run again")
        error = await _error_of(self._call("commit", fingerprint="b" * 64).run(self._database))
        _require(isinstance(error, FingerprintMismatch), "another fingerprint must be refused")

    async def rollback(self) -> None:
        async def body(tx: Any) -> None:
            await self._effect(tx, "rollback")
            raise _Undo

        error = await _error_of(self._call("rollback", body).run(self._database))
        _require(isinstance(error, _Undo), "the error of the body must reach the caller")
        for step in ("", "effect"):
            _require(not await self._has("rollback", step)(self._database), "it must roll back")
        _require(await self._call("rollback").run(self._database) == RESULT, "a retry must run")

    async def failed_statement(self) -> None:
        error = await _error_of(self._sql(f"SELECT no_such_column, {self._param}"))
        _require(error is not None, "query must raise for invalid SQL")

    async def race(self) -> None:
        second = self._call("race")
        await self._call("race", lambda tx: self._start(tx, second.run)).run(self._database)
        result = await self._database.transaction(self._result)
        _require(result == RESULT and second.found, "only the first body must run")

    async def sweep(self) -> None:
        for key in "abc":
            await self._call(f"old-{key}").run(self._database)
        key = "`key`" if self._database.dialect is MYSQL else "key"
        backdate = f"""UPDATE {{table}} SET written_at = '1900-01-01 00:00:00'
            WHERE scope = {self._param} AND {key} IN ('old-a', 'old-b', 'old-c')"""  # noqa: S608
        await self._sql(backdate)
        count = await protocol.sweep(self._database, 99 * 365 * 86400.0, 2, self._schema)
        _require(count == 3, f"3 receipts are old, and {count} were deleted")
        _require(await self._has("commit", "")(self._database), "a new receipt must stay")

    async def nesting(self) -> None:
        database, adapter = self._database, self._database.adapter
        has_succeeded = False

        async def outer(tx: Any) -> None:
            nonlocal has_succeeded
            # Some libraries begin a transaction only with its first statement.
            await database.execute(tx, "SELECT 1", "")
            if not isinstance(adapter, Adapter):
                await _within(NESTING_WAIT, self._call("nested").run(database))
                has_succeeded = True
            elif not adapter.in_transaction():
                await self._call("nested").run(database)
                has_succeeded = True
            raise _Undo

        await _error_of(database.transaction(outer))
        is_lost = has_succeeded and not await self._has("nested", "")(database)
        _require(not is_lost, "transaction must raise where it would only nest as a savepoint")

    async def caught_deadlock(self) -> None:
        async def body(tx: Any) -> None:
            # InnoDB ends the whole transaction after a deadlock.
            await self._database.execute(tx, "ROLLBACK", "")
            await self._effect(tx, "deadlock")

        await _error_of(self._call("deadlock", body).run(self._database))
        has_committed = await self._has("deadlock", "effect")(self._database)
        _require(not has_committed, "autocommit must be off during the transaction")

    async def ended_transaction(self) -> None:
        database, errors = self._database, []

        async def body(tx: Any) -> None:
            # As after a deadlock, which a caller takes for a duplicate.
            await database.execute(tx, "ROLLBACK", "")
            raise protocol.TransactionOpen

        async def outer(tx: Any) -> None:
            await database.execute(tx, "SELECT 1", "")
            if (joined := Database(database.adapter)).is_joined:
                call = self._call("ended", body)
                call.join = True
                errors.append(await _error_of(call.run(joined)))
                await self._effect(tx, "ended")

        await _error_of(database.transaction(outer))
        is_skipped = any(isinstance(error, AlreadyInProgress) for error in errors)
        _require(not is_skipped, "transaction must raise the error of a rollback to a savepoint")
        has_committed = await self._has("ended", "effect")(database)
        _require(not has_committed, "a transaction that has lost a savepoint must not commit")

    async def one_transaction(self) -> None:
        async def body(tx: Any) -> None:
            await self._effect(tx, "open")
            await self._start(tx, self._has("open", "effect"))
            _require(not await self._result(tx), "query must run in the given transaction")

        await self._call("open", body).run(self._database)

    async def bounded_wait(self) -> None:
        async def body(tx: Any) -> None:
            await self._start(tx, self._call("wait", wait=0.05).run)
            error = await _error_of(self._result(tx))
            advice = "implement error_code"
            _require(isinstance(error, AlreadyInProgress), f"{error!r} is not classified: {advice}")

        await self._call("wait", body).run(self._database)

    async def refused_commit(self) -> None:
        async def body(tx: Any) -> None:
            create = """CREATE TEMP TABLE tenure_contract
                (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) ON COMMIT DROP"""
            for statement in (create, "INSERT INTO tenure_contract VALUES (1), (1)"):
                await self._database.execute(tx, statement, "")

        error = await _error_of(self._call("refused", body).run(self._database))
        _require(error is not None, "transaction must raise the error of a commit")
        _require(not await self._has("refused", "")(self._database), "no receipt may remain")
