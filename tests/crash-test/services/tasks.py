"""A Celery task on Redis: tasks.py send ORDER|work [late].

By default, Celery acknowledges a message before its task runs.
"""

import os
import sys

import psycopg
from celery import Celery

from web import connect

app = Celery(broker=f"redis://127.0.0.1:{os.environ['REDIS_PORT']}")
if "late" in sys.argv:
    app.conf.task_acks_late = True
    app.conf.broker_transport_options = {"visibility_timeout": 1, "unacked_mutex_expire": 1}


@app.task(name="pack", autoretry_for=[psycopg.Error], default_retry_delay=0)
def pack(order: str) -> None:
    with connect(autocommit=False) as db:
        if db.execute("INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING", [order]).rowcount:
            db.execute("INSERT INTO orders (id) VALUES (%s)", [order])


if sys.argv[1] == "send":
    pack.delay(sys.argv[2])
else:
    app.worker_main(["worker", "--concurrency=1", "--without-mingle", "--without-gossip"])
