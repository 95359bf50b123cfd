"""A service with the fallback keeps serving while its workers die, and its whole cluster is frozen,
killed and restarted. TENURE_TEST_OUTAGE_KEYS raises the number of keys."""

import contextlib
import functools
import http.client
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy

from cluster import PATIENCE, Cluster, find_binary, wait_for
from services import Service
from tenure import (
    Client,
    RecordComplete,
)
from tenure.idempotency import scope_of
from test_receipts import engine, on_postgresql  # noqa: F401 - fixtures

KEYS = int(os.environ.get("TENURE_TEST_OUTAGE_KEYS", "40"))
DEATHS = {2: "before-commit", 5: "after-commit"}
"""Of every 50 keys of a phase, these kill their worker on the first try."""


@contextlib.contextmanager
def gunicorn(cluster: Cluster) -> Iterator[Service]:
    here = Path(__file__).parent
    environment = {**os.environ, "TENURE_ENDPOINTS": ",".join(cluster.endpoints)}
    environment["PYTHONPATH"] = f"{here}:{here.parent / 'src'}"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", "--threads=4"]
        command += ["--no-control-socket", f"--bind=fd://{listener.fileno()}", "drf_orders"]
        with subprocess.Popen(
            command, env=environment, pass_fds=[listener.fileno()], start_new_session=True
        ) as server:
            try:
                yield Service(listener.getsockname()[1])
            finally:
                os.killpg(server.pid, signal.SIGKILL)


@contextlib.contextmanager
def thawing(cluster: Cluster) -> Iterator[None]:
    """A failed test must leave no frozen node behind."""
    try:
        yield
    except BaseException:
        for node in cluster.nodes.values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(node["pid"], signal.SIGCONT)
        raise


def order(service: Service, key: str, death: str = "never") -> tuple[str, int]:
    """Retries until the order is created."""
    deaths = [death]

    def attempt() -> tuple[str, int] | None:
        try:
            response = service.ask(
                keys=[key], headers=[("x-die", deaths.pop() if deaths else "never")]
            )
        except OSError, http.client.HTTPException:
            return None
        # Without a Content-Length, a dying worker can cut the body off.
        if response.status == 201:
            return (key, int(response.body)) if response.body else None
        assert response.status in (409, 503), response.body
        assert "store_unreachable" not in response.body
        time.sleep(0.05)
        return None

    created = wait_for(attempt, f"order {key}")
    assert created is not None
    return created


@on_postgresql
@pytest.mark.costly
def test_each_key_has_one_row_and_every_success_matches_it(
    engine: Any, tmp_path: Path, key: str
) -> None:
    def send(number: int) -> Any:
        return lambda node: os.kill(cluster.nodes[node]["pid"], number)

    def is_recorded() -> bool:
        last = f"{key}-2-{KEYS // len(faults) - 1}"
        created.add(order(service, last))
        return isinstance(client.get(scope_of("shop", 1), last), RecordComplete)

    created: set[tuple[str, int]] = set()
    with Cluster(find_binary(), tmp_path) as cluster, gunicorn(cluster) as service:
        faults = [send(signal.SIGSTOP), send(signal.SIGCONT), cluster.kill, cluster.spawn]
        with ThreadPoolExecutor(8) as callers, thawing(cluster):
            for phase, fault in enumerate(faults):
                requests = [
                    callers.submit(
                        order, service, f"{key}-{phase}-{n}", DEATHS.get(n % 50, "never")
                    )
                    for n in range(KEYS // len(faults))
                    for _ in ("request", "duplicate")
                ]
                requests[0].result()
                for node in cluster.nodes:
                    fault(node)
                created.update(request.result() for request in requests)
            created.update(callers.map(functools.partial(order, service), dict(created)))
        with Client(cluster.endpoints, timeout=PATIENCE) as client:
            wait_for(is_recorded, "the service uses the cluster again")
    with engine.connect() as db:
        rows = db.execute(
            sqlalchemy.text(f"SELECT name, value FROM orders WHERE name LIKE '{key}%'")
        )
        assert sorted(map(tuple, rows)) == sorted(created)
    assert len(created) == KEYS // len(faults) * len(faults)
