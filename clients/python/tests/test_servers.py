"""``return_early`` in the workers of real uWSGI and Hypercorn servers."""

import contextlib
import http.client
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster import PATIENCE, wait_for
from tenure import RecordComplete
from tenure._internal.call import signal_mask
from tenure.testing import Cluster
from test_exits import environment, node  # noqa: F401 - a fixture

SITE = """
import os, pathlib, threading, tenure

client = tenure.Client()
# It runs before the client's own hook.
threading._register_atexit(lambda: has_served and pathlib.Path("exiting").touch())
has_served = False

def application(environ, start):
    global has_served
    has_served = True
    try:
        client.once("s", environ["PATH_INFO"][1:], lambda: 1, return_early=True)
    except tenure.NotRecorded:
        start("409 Waited", [])
    else:
        start("200 Returned", [])
    return [b"done"]
"""
UWSGI = "uwsgi --master"


@contextlib.contextmanager
def serving(
    server: str, node: Cluster, folder: Path
) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    (folder / "shop.py").write_text(SITE)
    name, *flags = server.split()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd = listener.fileno()
        command = [str(Path(sys.executable).with_name("uwsgi")), *flags, "--die-on-term"]
        command += ["--wsgi-file=shop.py", f"--http-socket=fd://{fd}", "--logto=log"]
        if name == "hypercorn":
            command = [sys.executable, "-m", name, *flags, f"--bind=fd://{fd}", "shop:application"]
        # A name is looked up in a thread, which must also work under uWSGI.
        endpoint = node.endpoints[0].replace("127.0.0.1", "localhost")
        settings = {**environment(), "TENURE_ENDPOINTS": endpoint}
        process = subprocess.Popen(
            command, cwd=folder, env=settings, pass_fds=[fd], start_new_session=True
        )
        try:
            yield process, listener.getsockname()[1]
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def has_returned_early(port: int, key: str) -> bool:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as asking:
        asking.request("POST", f"/{key}")
        with asking.getresponse() as response:
            assert response.read() == b"done"
            return response.status == 200


@pytest.mark.parametrize(
    "server", [UWSGI, f"{UWSGI} --lazy-apps", f"{UWSGI} --threads=2", "hypercorn"]
)
def test_a_worker_returns_early_and_records_at_sigterm(
    server: str, node: Cluster, key: str, tmp_path: Path
) -> None:
    node.answer("no_leader", "complete", key=key, times=100_000)
    with serving(server, node, tmp_path) as (process, port):
        assert has_returned_early(port, key)
        if "uwsgi" in server:
            # A worker runs no exit hooks until it has ended its request, which it then logs.
            wait_for(lambda: key in (tmp_path / "log").read_text(), "the worker is idle")
        process.terminate()
        wait_for((tmp_path / "exiting").exists, "the worker runs its exit hooks")
        node.clear_faults()
        process.wait(PATIENCE)
    with node.client() as client:
        assert isinstance(client.get("s", key), RecordComplete)


@pytest.mark.parametrize(
    "server",
    [f"{UWSGI} --skip-atexit-teardown", "hypercorn --workers=2"],
)
def test_a_worker_that_may_not_record_later_waits(
    server: str, node: Cluster, key: str, tmp_path: Path
) -> None:
    # Only a call that waits for its complete learns that the record was stolen.
    node.steal("s", key, "complete")
    with serving(server, node, tmp_path) as (_, port):
        assert not has_returned_early(port, key)


def blocked_signals(process: str) -> list[set[int]]:
    """Those of each thread, the main thread first. Empty if a thread has just ended."""
    threads = sorted(Path(f"/proc/{process}/task").iterdir(), key=lambda it: it.name != process)
    try:
        masks = [(it / "status").read_text().partition("SigBlk:")[2].split()[0] for it in threads]
    except OSError:
        return []
    return [{it for it in signal.Signals if int(mask, 16) >> (it - 1) & 1} for mask in masks]


def test_only_the_main_thread_of_a_uwsgi_worker_receives_its_stop_signal(
    node: Cluster, key: str, tmp_path: Path
) -> None:
    node.answer("no_leader", "complete", key=key, times=100_000)
    with serving(UWSGI, node, tmp_path) as (_, port):
        assert has_returned_early(port, key)
        log = tmp_path / "log"
        wait_for(lambda: "worker 1 (pid: " in log.read_text(), "the master logs its worker")
        worker = log.read_text().partition("worker 1 (pid: ")[2].partition(",")[0]
        # libc blocks all signals while a thread starts.
        expected = [set(), {signal.SIGHUP, signal.SIGINT, signal.SIGTERM}]
        wait_for(lambda: blocked_signals(worker) == expected, "the client's thread blocks them")


def test_without_uwsgi_a_subprocess_of_the_clients_thread_inherits_no_blocked_signal() -> None:
    with signal_mask.for_new_thread():
        assert not signal.pthread_sigmask(signal.SIG_BLOCK, ())
