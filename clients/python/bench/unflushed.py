"""Measures the CPU time of joined actions that leave their changes in a SQLAlchemy session.

Each case is one keyed FastAPI request on SQLite. To compare two versions of the client, pass the
`src` folders of both. Each cell is the median of interleaved rounds:

    TENURE_BIN=../../target/quick/tenure python bench/unflushed.py src OLD/src
"""

# ruff: noqa: S603 - it starts only the binary and itself

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from typing import Any

ROUNDS, ROWS, COLUMNS, CHANGES = 5, 100, 20, 1000


def measure() -> dict[str, float]:
    """The CPU milliseconds of each case, with the client that is on the module path."""
    import fastapi
    import sqlalchemy
    from fastapi.testclient import TestClient
    from sqlalchemy.orm import declarative_base, sessionmaker

    import tenure
    from tenure import asgi, receipts
    from tenure.fastapi import session_dependency

    base = declarative_base()
    columns = {f"text{it}": sqlalchemy.Column(sqlalchemy.Text) for it in range(COLUMNS)}
    key = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    row = type("Row", (base,), {"__tablename__": "wide", "id": key, **columns})
    engine = sqlalchemy.create_engine(f"sqlite:///{os.environ['FOLDER']}/{uuid.uuid4()}")
    base.metadata.create_all(engine)
    with engine.begin() as connection:
        for statement in receipts.schema("sqlite"):
            connection.exec_driver_sql(statement)
    sessions, app = sessionmaker(engine), fastapi.FastAPI()
    session = fastapi.Depends(session_dependency(sessions))
    client = tenure.Client(os.environ["ENDPOINT"])

    def run(count: int, action: Any) -> float:
        began = time.process_time()
        client.once_many(uuid.uuid4().hex, range(count), str, action, join=True)
        return 1000 * (time.process_time() - began)

    @app.post("/add")
    def add(db: Any = session) -> float:
        return run(ROWS, lambda _: db.add(row(**dict.fromkeys(columns, "text"))))

    @app.post("/change")
    def change(db: Any = session) -> float:
        rows = db.query(row).all()
        return run(CHANGES, lambda it: setattr(rows[it % ROWS], "text0", str(it)))

    outer = tenure.AsyncClient(os.environ["ENDPOINT"])
    app.add_middleware(
        asgi.Idempotency, client=outer, service="bench", principal=lambda _: "-", receipt=sessions
    )
    with client, TestClient(app) as caller:
        return {
            case: caller.post(f"/{case}", headers={"Idempotency-Key": uuid.uuid4().hex}).json()
            for case in ("add", "change")
        }


def main(sources: list[str]) -> None:
    rounds: dict[str, list[dict[str, float]]] = {source: [] for source in sources}
    command = [os.environ["TENURE_BIN"], "dev", "-o", "json", "--nodes=1", "--base-port=0"]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as node,
    ):
        try:
            assert node.stdout is not None
            endpoint = json.loads(node.stdout.readline())["nodes"][0]["http"]
            for source in sources * ROUNDS:
                variables = {"PYTHONPATH": source, "ENDPOINT": endpoint, "FOLDER": folder}
                printed = subprocess.check_output(
                    [sys.executable, __file__, "--measure"], env=os.environ | variables
                )
                rounds[source].append(json.loads(printed))
        finally:
            node.terminate()
    print(f"| client | {ROWS} adds, ms of CPU | {CHANGES} changes, ms of CPU |\n|---|---|---|")
    for source, seen in rounds.items():
        added, changed = (statistics.median(it[case] for it in seen) for case in ("add", "change"))
        print(f"| {source} | {added:.0f} | {changed:.0f} |")


if __name__ == "__main__":
    if sys.argv[1:] == ["--measure"]:
        print(json.dumps(measure()))
    else:
        main(sys.argv[1:] or sys.exit(__doc__))
