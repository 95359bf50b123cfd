"""One thread calls the client while another is importing SQLAlchemy's ORM."""

import os
import subprocess
import sys
from pathlib import Path

from cluster import PATIENCE

PROGRAM = """
import sys, threading
from concurrent.futures import ThreadPoolExecutor
import sqlalchemy
from tenure._internal.receipts import visible

def waits_for_an_import(thread):
    code = sys._current_frames()[thread].f_code
    return code.co_name == "acquire" and "importlib" in code.co_filename

def pause(event, args):
    if event == "import" and args[0] == "sqlalchemy.orm.session" and not calls:
        calls.append(pool.submit(visible.transactions))
        while not waits_for_an_import(worker):
            pass

calls, pool = [], ThreadPoolExecutor(1)
worker = pool.submit(threading.get_ident).result()
sys.addaudithook(pause)
import sqlalchemy.orm
assert calls[0].result() == []
"""


def test_neither_thread_deadlocks() -> None:
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}
    subprocess.run([sys.executable, "-c", PROGRAM], env=environment, check=True, timeout=PATIENCE)
