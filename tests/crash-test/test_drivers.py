"""The relay reads the statements that real drivers send to real databases."""

import os
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymysql
import pytest
from pymongo import MongoClient

from harness.ports import free_port
from harness.waiting import START_UP, wait_for
from rig import ORDERS, OWN, REQUEST, CrashTest, finding, names, service

COMMIT = "commit after insert orders"


def built(name: str) -> str:
    return str(Path(os.environ["DRIVERS"]) / name)


def check_transaction(summary: Any, variable: str) -> None:
    """Both inserts are steps, and only their commit can commit."""
    assert [name for name in names(summary) if "insert" in name] == [
        f"break {variable} at insert claims",
        f"break {variable} at insert orders",
        f"break {variable} at {COMMIT}",
        f"duplicate before {variable} {COMMIT}",
        f"kill before {variable} {COMMIT}",
    ]


@pytest.fixture
def mariadb(crash_test: CrashTest) -> list[str]:
    """Creates the tables, and returns the flags for a service that uses them."""
    port, name = os.environ["TENURE_TEST_MYSQL_PORT"], f"tenure_{uuid.uuid4().hex}"
    with pymysql.connect(host="127.0.0.1", port=int(port), user="tenure") as db:
        db.cursor().execute(f"CREATE DATABASE {name}")
        db.cursor().execute(f"CREATE TABLE {name}.claims (id char(36) PRIMARY KEY)")
        db.cursor().execute(f"CREATE TABLE {name}.orders (id char(36))")
    dsn = f"tenure@tcp(127.0.0.1:{port})/{name}"
    crash_test.variables |= {"DB_PORT": port, "DB_NAME": name, "MYSQL_DSN": dsn}
    client = "mariadb --no-defaults -h 127.0.0.1 -P $DB_PORT -u tenure $DB_NAME"
    query = "select count(*) from orders where id = '{key}'"
    return [*REQUEST, *OWN, "--count", f'{client} -Ne "{query}"']


@pytest.fixture(scope="session")
def mongod(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A replica set of one, because a standalone server has no transactions."""
    port, folder = free_port(), tmp_path_factory.mktemp("mongo")
    url = f"mongodb://127.0.0.1:{port}/?directConnection=true"
    command = ["mongod", "--bind_ip=127.0.0.1", f"--port={port}", f"--dbpath={folder}"]
    command += ["--nounixsocket", "--replSet=test"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            with MongoClient[Any](url, serverSelectionTimeoutMS=120_000) as mongo:
                members = [{"_id": 0, "host": f"127.0.0.1:{port}"}]
                mongo.admin.command("replSetInitiate", {"_id": "test", "members": members})
                wait_for(
                    lambda: mongo.admin.command("hello")["isWritablePrimary"], seconds=START_UP
                )
            yield url
        finally:
            server.kill()


@pytest.fixture
def mongo(crash_test: CrashTest, mongod: str) -> Iterator[list[str]]:
    """A second instance of the service counts, because a new client for each count is slow."""
    crash_test.variables["MONGO_URL"], port = mongod, free_port()
    count = f"curl -sf --retry 60 --retry-delay 1 --retry-connrefused 'http://127.0.0.1:{port}/count?{{key}}'"
    variables = {**os.environ, "MONGO_URL": mongod, "PORT": str(port)}
    with subprocess.Popen(service("documents"), env=variables) as counter:
        try:
            yield [*REQUEST, *OWN, "--via", "MONGO_URL", "--count", count]
        finally:
            counter.kill()


def test_go_on_mariadb(crash_test: CrashTest, mariadb: list[str]) -> None:
    summary = crash_test.expect("valid", [*mariadb, "--via", "MYSQL_DSN"], [built("shop")])
    check_transaction(summary, "MYSQL_DSN")


def test_go_with_a_deferred_commit(crash_test: CrashTest, mariadb: list[str]) -> None:
    summary = crash_test.expect(
        "invalid", [*mariadb, "--via", "MYSQL_DSN"], [built("shop"), "deferred"]
    )
    last = summary["trials"][-1]
    assert (last["name"], last["findings"][0]["kind"]) == (
        f"break MYSQL_DSN at {COMMIT}",
        "missing",
    )


def test_pymysql_with_a_bare_port(crash_test: CrashTest, mariadb: list[str]) -> None:
    flags = [*mariadb, "--via", "DB_PORT", "--only", "insert"]
    check_transaction(
        crash_test.expect("valid", flags, service("manual_commit", "unique_key")), "DB_PORT"
    )


def test_a_write_inside_set_statement(crash_test: CrashTest, mariadb: list[str]) -> None:
    flags = [*mariadb, "--via", "DB_PORT", "--only", "break"]
    command = service("manual_commit", "with_timeouts")
    summary = crash_test.expect("invalid", flags, [*command, "careless"])
    assert names(summary)[-1] == "break DB_PORT at insert orders"
    crash_test.expect("valid", flags, command)


@pytest.mark.parametrize("earlier_requests", [0, 6])
def test_pgjdbc(crash_test: CrashTest, database: str, earlier_requests: int) -> None:
    crash_test.variables["JDBC_URL"] = f"jdbc:{database.replace('tenure@', '')}&user=tenure"
    url = "http://127.0.0.1:{port}/orders?"
    before = f"for n in $(seq {earlier_requests}); do curl -s '{url}{{attempt}}'$n; done"
    flags = ["--url", url + "{key}", "--before", before, *ORDERS, *OWN, "--via", "JDBC_URL"]
    java = [
        "java",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-cp",
        f"{built('')}:{built('postgresql.jar')}",
        "Shop",
    ]
    check_transaction(crash_test.expect("valid", flags, java), "JDBC_URL")


def test_a_unique_key_in_mongodb(crash_test: CrashTest, mongo: list[str]) -> None:
    summary = crash_test.expect("valid", mongo, service("documents", "unique_key"))
    assert "kill before MONGO_URL insert orders" in names(summary)


@pytest.mark.parametrize(
    ("bug", "trial", "kind"),
    [
        ("check_then_insert", "duplicate before MONGO_URL insert orders", "repeated"),
        ("marker_before_the_transaction", f"kill before MONGO_URL {COMMIT}", "missing"),
    ],
)
def test_a_bug_on_mongodb(
    crash_test: CrashTest, mongo: list[str], bug: str, trial: str, kind: str
) -> None:
    summary = crash_test.expect("invalid", [*mongo, "--only", trial], service("documents", bug))
    assert finding(summary)["kind"] == kind
