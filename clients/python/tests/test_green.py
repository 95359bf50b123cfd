"""Tests under gevent and eventlet, with a client that was made and used before they patched."""

import concurrent.futures
import json
import os
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from cluster import PATIENCE
from tenure.testing import Cluster

SOURCES = str(Path(__file__).parents[1] / "src")

SERVICE = """
import ctypes, os, time, tenure

client = tenure.Client()
client.once("green", "preloaded", int)

def app(environ, start):
    key = environ["PATH_INFO"]

    def act():
        with open("effects", "a") as effects:
            print(key, file=effects)
        time.sleep(0.01)
        return os.getpid()

    start("200 OK", [])
    return [str(client.once("green", key, act, wait=30).value).encode()]
"""


def test_a_preloaded_client_serves_concurrent_greenlets(
    tenure_cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "service.py").write_text(SERVICE)
    environment = {**os.environ, "PYTHONPATH": SOURCES, "HOME": str(tmp_path)}
    environment["TENURE_ENDPOINTS"] = tenure_cluster.endpoints[0]
    with socket.create_server(("127.0.0.1", 0), backlog=200) as listener:
        command = [sys.executable, "-m", "gunicorn", "--preload", "-k", "gevent", "-w", "2"]
        command += ["--bind", f"fd://{listener.fileno()}", "service:app"]
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"

        def ask(number: int) -> str:
            with urllib.request.urlopen(f"{url}/{number // 3}", timeout=PATIENCE) as answer:
                return str(answer.read().decode())

        passed = [listener.fileno()]
        with subprocess.Popen(command, cwd=tmp_path, env=environment, pass_fds=passed) as server:
            try:
                with concurrent.futures.ThreadPoolExecutor(60) as threads:
                    workers = list(threads.map(ask, range(300)))
            finally:
                server.terminate()
    assert len((tmp_path / "effects").read_text().split()) == 100
    with tenure_cluster.client() as client:
        holders = {one.key: one.record.holder for one in client.list("green", prefix="/")}
    assert [holders[f"/{number // 3}"].split(":")[1] for number in range(300)] == workers


BLOCKED = """
import sys

def patch():
    if sys.argv[1] == "gevent":
        from gevent import monkey
        monkey.patch_all()
    else:
        import eventlet
        eventlet.monkey_patch()

if sys.argv[2] == "before":
    patch()
import ctypes, json, threading, tenure
client = tenure.Client(sys.argv[3])
client.once("green", "first", int)
if sys.argv[2] == "after":
    patch()

def block():
    ctypes.CDLL(None).usleep(2_500_000)
    return tenure.current_lease().lost.is_set()

others = [threading.Thread(target=client.once, args=("green", str(n), int)) for n in range(30)]
for other in others:
    other.start()
for other in others:
    other.join()
is_lost = client.once("green", "k", block, lease=1.5).value
print(json.dumps([is_lost, len(list(client.list("green")))]))
"""


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("patched", ["before", "after"])
def test_heartbeats_go_on_while_an_action_blocks_in_c(
    tenure_cluster: Cluster, library: str, patched: str
) -> None:
    endpoint = tenure_cluster.endpoints[0].replace("127.0.0.1", "localhost")
    command = [sys.executable, "-W", "ignore", "-c", BLOCKED, library, patched, endpoint]
    environment = {**os.environ, "PYTHONPATH": SOURCES}
    ended = subprocess.run(command, env=environment, capture_output=True, timeout=60, check=False)
    assert b"Traceback" not in ended.stderr, ended.stderr.decode()
    assert json.loads(ended.stdout) == [False, 32]
