"""A load for `tenure chaos`. Run it beside the files of the tutorial, docs/use/start.md.

It retries each order until it succeeds, sends one more duplicate, and then reports the charges.
"""

import json
import os
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from ledger import engine
from payments import pay
from sqlalchemy import text

from tenure import TenureError

run, deadline = uuid.uuid4(), time.monotonic() + 4


def deliver(_worker: int) -> None:
    while time.monotonic() < deadline:
        order, successes = f"{run}-{uuid.uuid4()}", 0
        while successes < 2:
            with suppress(TenureError):
                pay(order)
                successes += 1


with ThreadPoolExecutor() as pool:
    list(pool.map(deliver, range(3)))

with engine.connect() as db, open(os.environ["TENURE_EFFECTS"], "a") as effects:
    charges = text("SELECT order_id, token FROM charges WHERE order_id LIKE :run")
    for order, token in db.execute(charges, {"run": f"{run}-%"}):
        print(json.dumps({"scope": "payments", "key": order, "token": token}), file=effects)
