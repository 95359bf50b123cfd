"""Writes or replays one receipt of each kind, and prints each result as JSON.

    program.py DIALECT PORT DATABASE WRITER CENTS

It uses only documented names, because it runs with the library of each release.
"""

import json
import sys
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from sqlalchemy import create_engine, text

from tenure import Client, FingerprintMismatch, current_lease, portable_fingerprint, receipts

dialect, port, database, writer, cents = sys.argv[1:]
driver = {"postgresql": "psycopg", "mysql": "pymysql"}[dialect]
engine = create_engine(f"{dialect}+{driver}://tenure@127.0.0.1:{port}/{database}")
fingerprint = portable_fingerprint(int(cents))


def body(result: object) -> Callable[[Any], object]:
    def write(db: Any) -> object:
        db.execute(text("INSERT INTO effects VALUES ('python')"))
        return result

    return write


def under_lease(kind: str, result: object, step: str = "") -> object:
    def action() -> object:
        lease = current_lease()
        assert lease is not None
        return lease.transaction(engine, body(result), step=step)

    return client.once("payments", f"{writer}-{kind}", action, fingerprint=fingerprint).value


def without_lease(kind: str, result: object) -> object:
    key = f"{writer}-{kind}"
    return receipts.transaction(engine, "payments", key, body(result), fingerprint=fingerprint)


CALLS: dict[str, Callable[[str], object]] = {
    "object": lambda kind: under_lease(kind, {"by": "python", "text": "paid ✓"}),
    "nothing": lambda kind: under_lease(kind, None),
    "step": lambda kind: under_lease(kind, "python", step="refund"),
    # The row's attributes say how to restore these types.
    "typed": lambda kind: under_lease(kind, [Decimal("9.90"), b"\x00\xff"]),
    "alone-é": lambda kind: without_lease(kind, ["python", 1]),
}

with Client() as client:
    results = {}
    for kind, call in CALLS.items():
        try:
            results[kind] = call(kind)
        except FingerprintMismatch:
            results[kind] = "mismatch"
    print(json.dumps(results, default=repr))
