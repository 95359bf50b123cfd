"""The further steps of scenarios that have ``databases``."""

import json
import re
import subprocess
from typing import Any

from harness import sql
from harness.waiting import Failure, polls
from runner.catalog import Target, Trial, targets
from runner.judge import Fields, expect
from runner.play import Play, split_call
from runner.stage import Stage
from runner.wrappers import KEY, LEASE_MS, Client


class ReceiptPlay(Play):
    def __init__(self, stage: Stage, trial: Trial) -> None:
        super().__init__(stage, trial)
        self.target = trial.targets[0]
        self.written: dict[str, str] = {}
        self.taps: list[sql.Tap] = []
        self.backup: dict[str, list[tuple[Any, ...]]] = {}
        self.has_own_table = False

    def run(self) -> None:
        try:
            super().run()
        finally:
            for tap in self.taps:
                tap.close()

    @property
    def database(self) -> sql.Database:
        shared = self.stage.database(self.target.dialect)
        return shared.spare if self.has_own_table else shared

    def address(self, target: Target) -> Fields:
        return {"port": self.database.port, "name": self.database.name, **target._asdict()}

    def client(self) -> Client:
        client = self.caller()
        assert isinstance(client, Client)
        return client

    def do_in_each_database(self, steps: list[Any], dialect: str | None = None) -> None:
        """Takes the steps with each target, whose number replaces ``<n>``."""
        for number, target in enumerate(self.trial.targets):
            if dialect in (None, target.dialect):
                self.target = target
                self.take(json.loads(json.dumps(steps).replace("<n>", str(number))))

    def do_in_each_postgresql(self, steps: list[Any]) -> None:
        """As ``in_each_database``, with the targets on PostgreSQL."""
        self.do_in_each_database(steps, "postgresql")

    # The holder.

    def do_begin(self, options: Fields) -> None:
        """A call starts, and its action begins. ``within`` is in a transaction of the caller."""
        within = {"within": self.address(self.target)} if options.get("within") else {}
        self.do_start(options | within)
        self.do_began({"call": split_call(options)[0]})

    def do_transact(self, fields: Fields) -> None:
        """The action calls ``transaction``. If the body runs, ``value`` is its effect."""
        call, how = split_call(fields)
        caller, options = self.calls[call]
        target = self.target
        if caller is not self.caller() and self.trial.other != self.trial.wrapper:
            target = next(t for t in targets(self.trial.other) if t.dialect == target.dialect)
        database = self.address(target)
        if how.pop("no_table", False):
            database["name"] = self.database.empty
        if how.pop("counted", False) or "loses" in how:
            self.taps.append(sql.Tap(self.database, how.pop("loses", None)))
            database["port"] = self.taps[-1].port
        self.written[call] = value = how.pop("value", "0")
        verb = "CALL with_idle_timeout" if how.pop("freezes", 0) else "INSERT INTO effects VALUES"
        arguments = [self.scope, _hex(options), value]
        if "sets" in how:
            verb, arguments = "CALL with_setting", arguments + how.pop("sets")
        statement = f"{verb} ('" + "', '".join(arguments) + "')"
        self.send(call, {"then": "transaction", "database": database, "sql": statement, **how})

    def send(self, call: str, how: Fields) -> None:
        gate = self.gates.pop(call)
        assert gate.open
        gate.open(how)

    def do_write(self, fields: Fields) -> None:
        """As ``transact``. The body runs, and its transaction stays open."""
        self.do_transact(fields)
        self.do_began({"call": split_call(fields)[0], "in": "body"})

    def do_leave_body(self, fields: Fields) -> None:
        """The body ends: by default it returns its effect."""
        call, how = split_call(fields)
        self.send(call, {"then": "return", "value": self.written[call], **how})

    def do_commit(self, fields: Fields) -> None:
        """The body returns, and ``transaction`` gives its value. With ``value``, after a write."""
        call, _ = split_call(fields)
        if "value" in fields:
            self.do_write(fields)
        self.do_leave_body({"call": call})
        self.do_began({"call": call, "in": "action", "value": {"json": self.written[call]}})

    def do_finds(self, fields: Fields) -> None:
        """``transaction`` gives this ``value`` from a receipt, and the body does not run."""
        self.do_transact(fields | {"value": "0"})
        call, _ = split_call(fields)
        self.do_began({"call": call, "in": "action", "value": {"json": fields["value"]}})

    def do_answer(self, fields: Fields) -> None:
        """The action returns what ``transaction`` gave. Its caller gets that, and the record."""
        call, _ = split_call(fields)
        key, value = self.calls[call][1].get("key", KEY), self.gates[call].fields["value"]
        self.do_open({"call": call, "value": value})
        result = {"json": json.dumps(key) if self.trial.wrapper.kind == "once_many" else value}
        self.do_ended({"call": call, "outcome": "ran", "value": result})
        self.do_record({"key": key, "is": "complete", "payload": {"text": result}})

    def do_kill(self, _: Fields) -> None:
        """The process of all calls so far gets SIGKILL."""
        self.client().driver.stop()
        self.callers.clear()
        self.gates.clear()

    def do_expire(self, _: Fields) -> None:
        """All leases run out. As after a pause, their holders have not noticed."""
        self.do_advance(LEASE_MS + 1)

    # The database.

    def do_effects(self, expected: Any) -> None:
        """The values that have committed: a list, or a ``key`` and what they ``are``."""
        fields = expected if isinstance(expected, dict) else {"are": expected}
        query = "SELECT value FROM effects WHERE scope = %s AND name = %s ORDER BY value"
        rows = self.database.run(query, self.scope, _hex(fields))
        expect(fields["are"], [value for (value,) in rows])

    def do_receipts(self, expected: list[Fields]) -> None:
        names = ("key", "step", "fingerprint", "result", "result_type")
        columns = ", ".join(f"r.{name}" for name in names)
        query = f"SELECT {columns} FROM tenure_receipts r WHERE scope = %s ORDER BY 1, 2"
        rows = self.database.run(query, self.name({})["scope"])
        texts = [[one.decode() if isinstance(one, bytes) else one for one in row] for row in rows]
        expect(expected, [dict(zip(names, row)) for row in texts])

    def do_change_receipts(self, assignment: str) -> None:
        self.database.run(f"UPDATE tenure_receipts SET {assignment} WHERE scope = %s", self.scope)

    def do_new_table(self, fields: Fields) -> None:
        """The following steps have an empty table of their own, which may be ``partitioned``."""
        self.has_own_table = True
        self.database.replace_table(fields.get("partitioned", False))

    def do_during_migration(self, steps: list[Any]) -> None:
        """Takes the steps while the table is locked."""
        with self.database.migration():
            self.take(steps)

    def do_analyze(self, _: Fields) -> None:
        self.database.run("ANALYZE tenure_receipts")

    def do_age_receipts(self, steps: list[str]) -> None:
        """Also compacts the table, so that the rows of each partition have the same addresses."""
        aged = "written_at = written_at - INTERVAL '2' DAY"
        self.database.run(f"UPDATE tenure_receipts SET {aged} WHERE step = ANY (%s)", steps)
        self.database.run("VACUUM FULL tenure_receipts")

    def do_claim_waits(self, _: Fields) -> None:
        if not any(self.database.has_waiter() for _ in polls()):
            raise Failure("no claim waits for the open transaction")

    def do_added_round_trips(self, expected: Fields) -> None:
        """From the claim to the only commit, without the body's."""
        requests = self.taps[-1].since_claim()
        commits = [at for at, sent in enumerate(requests) if sql.COMMIT.search(sent)]
        expect({"commits": 1}, {"commits": len(commits)})
        expect(expected, commits[0] - 1)

    def do_back_up(self, _: Fields) -> None:
        for table in ("effects", "tenure_receipts"):
            query = f"SELECT * FROM {table} WHERE scope = %s"
            self.backup[table] = self.database.run(query, self.scope)

    def do_restore(self, _: Fields) -> None:
        for table, rows in self.backup.items():
            self.database.run(f"DELETE FROM {table} WHERE scope = %s", self.scope)
            for row in rows:
                places = ", ".join(["%s"] * len(row))
                self.database.run(f"INSERT INTO {table} VALUES ({places})", *row)

    def do_erase(self, fields: Fields) -> None:
        """The manual's procedure: a dry run fixes the time, and a second run deletes."""
        erase = [self.stage.binary, "-o", "json", "erase", "--endpoints", self.cluster.http[0]]
        erase += [self.scope, "--completed-since"]
        dry = subprocess.run([*erase, fields["since"]], capture_output=True, text=True, env={})
        if not dry.stdout:
            raise Failure(dry.stderr)
        since_ms = json.loads(dry.stdout)["completed_since_ms"]
        subprocess.check_output([*erase, str(since_ms), f"--expect={fields['count']}"], env={})

    def do_schema(self, _: Fields) -> None:
        dialect = self.target.dialect
        given = self.client().perform({"do": "schema", "dialect": dialect})["value"]
        expect(*(re.sub(r"[\s;]", "", text) for text in (sql.schema(dialect), given)))

    def do_sweep(self, fields: Fields) -> None:
        step = {"do": "sweep", "database": self.address(self.target), **fields}
        count = step.pop("count")
        expect({"count": count}, self.client().perform(step))


def _hex(options: Fields) -> str:
    """A key in a form that needs no quoting and no collation."""
    return str(options.get("key", KEY)).encode().hex()[:64]
