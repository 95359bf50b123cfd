"""A database, a broker and a payment provider's mock for each test."""

import json
import os
import subprocess
import threading
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

import psycopg
import pytest
import redis

from harness.ports import free_port
from harness.processes import Process
from harness.waiting import START_UP, wait_for
from rig import CrashTest
from tenure import receipts

TABLES = [
    "CREATE TABLE orders (id text, number serial)",
    "CREATE TABLE items (id text, number serial)",
    "CREATE TABLE claims (id text PRIMARY KEY)",
    "CREATE TABLE lines (parent integer PRIMARY KEY)",
    "CREATE TABLE jobs (id text PRIMARY KEY, queue text, due timestamptz)",
    "CREATE TABLE stages (id text PRIMARY KEY, paid bool, packed bool, sent bool)",
    "CREATE TABLE stock AS SELECT 1 AS item",
    "CREATE FUNCTION credit(integer) RETURNS void LANGUAGE sql AS 'INSERT INTO lines VALUES ($1)'",
    *receipts.schema("postgresql"),
]


class Provider(BaseHTTPRequestHandler):
    """Like most mocks, it ignores Idempotency-Key. A GET says whether its path was written to."""

    written: ClassVar[set[str]] = set()

    def do_GET(self) -> None:
        self.respond(self.path in self.written)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.written.add(self.path)
        self.respond({"object": "charge", "id": f"ch_{uuid.uuid4().hex}"})

    def respond(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="session")
def provider() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="session")
def database() -> str:
    server = f"postgresql://tenure@127.0.0.1:{os.environ['TENURE_TEST_POSTGRESQL_PORT']}"
    name = f"shop_{uuid.uuid4().hex}"
    with psycopg.connect(f"{server}/tenure", autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name}")
    with psycopg.connect(f"{server}/{name}") as db:
        for statement in TABLES:
            db.execute(statement)
    return f"{server}/{name}?sslmode=disable"


@pytest.fixture
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    def create_group() -> bool:
        with redis.Redis("127.0.0.1", port) as connection:
            return bool(connection.xgroup_create("orders", "packers", mkstream=True))

    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    folder = tmp_path_factory.mktemp("redis")
    with Process(command, cwd=folder, stdout=subprocess.DEVNULL):
        wait_for(create_group, "Redis", START_UP, ignoring=(redis.ConnectionError,))
        yield port


@pytest.fixture
def crash_test(tmp_path: Path, database: str, provider: str, broker: int) -> CrashTest:
    variables = {"DATABASE_URL": database, "STRIPE_URL": provider, "REDIS_PORT": str(broker)}
    variables["QUEUE"] = uuid.uuid4().hex
    return CrashTest(tmp_path.resolve(), variables)
