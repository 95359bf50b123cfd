"""Starts one application with its database, sends it handlers, and observes their effects."""

import json
import os
import secrets
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import asdict, dataclass
from http.client import HTTPConnection
from pathlib import Path

from harness.cluster import Cluster
from harness.ports import free_port, listens
from harness.processes import Process
from harness.sql import Database
from harness.waiting import PATIENCE, START_UP, wait_for
from oracle.handlers import Handler
from oracle.setups import COMMANDS, Setup
from rig import FOLDER, SCOPE

TABLES = (
    "CREATE TABLE entries (id varchar(36) PRIMARY KEY, trial varchar(32), name varchar(32))",
    "CREATE INDEX entries_trial ON entries (trial)",
    "CREATE TABLE accounts (trial varchar(32) PRIMARY KEY, balance int, edited boolean)",
)


@dataclass(frozen=True)
class Seen:
    """A response, and all effects of its trial so far."""

    status: int
    is_replayed: bool
    rows: Counter[str]
    mails: Counter[str]

    def __str__(self) -> str:
        return f"{self.status} {sorted((self.rows + self.mails).elements())}"


class Stage:
    """A trial is one logical request. It has its own rows, locks and records, and is the key."""

    def __init__(self, stack: ExitStack, setup: Setup, cluster: Cluster, folder: Path) -> None:
        self.setup, self._cluster, self._folder = setup, cluster, folder
        self.log = folder / "log"
        self._database = stack.enter_context(closing(Database(setup.dialect)))
        for statement in TABLES:
            self._database.run(statement)
        port = free_port()
        self._address = f"127.0.0.1:{port}"
        # A credential or a region in the environment is for another cluster.
        inherited = {n: v for n, v in os.environ.items() if not n.startswith("TENURE_")}
        variables = {
            "APPLICATION": setup.application,
            "RECEIPTS": str(setup.has_receipts).lower(),
            "DIALECT": setup.dialect,
            "DATABASE": self._database.name,
            "DATABASE_PORT": str(self._database.port),
            "MAILS": str(folder),
            "PORT": str(port),
            "TENURE_ENDPOINTS": ",".join(cluster.http),
            "PYTHONPATH": str(FOLDER.parents[2] / "clients/python/src"),
            "GUNICORN_CMD_ARGS": f"--bind={self._address} --threads=8 --preload",
        }
        process = Process(
            COMMANDS[setup.application],
            cwd=FOLDER,
            env=inherited | variables,
            log=self.log,
            start_new_session=True,
        )
        stack.enter_context(process)
        wait_for(lambda: process.has_exited() or listens(self._address), process.tail, START_UP)
        assert not process.has_exited(), process.tail()

    def new_trial(self) -> str:
        trial = secrets.token_hex(8)
        self._database.run("INSERT INTO accounts VALUES (%s, 0, false)", trial)
        return trial

    def post(self, trial: str, handler: Handler, key: str | None) -> tuple[int, bool]:
        """The steps are in a header, so that a retry with other steps has the same fingerprint."""
        headers = {"Handler": json.dumps({"trial": trial, **asdict(handler)})}
        if key is not None:
            headers["Idempotency-Key"] = key
        with closing(HTTPConnection(self._address, timeout=PATIENCE)) as connection:
            connection.request("POST", "/play", headers=headers)
            response = connection.getresponse()
            response.read()
        return response.status, "Idempotent-Replayed" in response.headers

    def send(self, trial: str, handler: Handler, *, has_key: bool) -> Seen:
        status, is_replayed = self.post(trial, handler, trial if has_key else None)
        self.await_leases(trial)
        names = self._database.run(
            "SELECT name FROM entries WHERE trial = %s UNION ALL "
            "SELECT 'edit' FROM accounts WHERE trial = %s AND edited",
            trial,
            trial,
        )
        file = self._folder / trial
        mails = file.read_text().split() if file.exists() else []
        return Seen(status, is_replayed, Counter(name for (name,) in names), Counter(mails))

    def await_leases(self, trial: str) -> None:
        """A lease may end after the response is sent."""

        def have_ended() -> bool:
            records = [*self._cluster.records(trial), self._cluster.get(SCOPE, trial)]
            return not any(
                r and r["state"] == "in_progress" and r["lease_left_ms"] for r in records
            )

        wait_for(have_ended, "the request's locks and leases have ended")

    def balance(self, trial: str) -> int:
        return int(self._database.run("SELECT balance FROM accounts WHERE trial = %s", trial)[0][0])
