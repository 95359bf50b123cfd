"""A handler runs in its request's task, and real ASGI servers let it outlive its client."""

import contextlib
import http.client
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster import PATIENCE, Cluster, wait_for
from test_exits import environment
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

SITE = """
import asyncio, os, pathlib, sqlalchemy, tenure.asgi

async def handler(scope, receive, send):
    pathlib.Path("begun" + scope["path"][1:]).touch(exist_ok=False)
    await scope["gone"].wait()
    # A server that cancels would do so at about the time at which it reports the disconnect.
    for _ in range(1000):
        await asyncio.sleep(0)
    await send({"type": "http.response.start", "status": 201, "headers": []})
    await send({"type": "http.response.body", "body": b"done"})

client, options = tenure.AsyncClient(), tenure.asgi.Options(wait=60)
receipts = {"/plain": None, "/receipt": sqlalchemy.create_engine(os.environ["DATABASE"])}
routes = {
    path: tenure.asgi.Idempotency(handler, client, "shop", lambda _: "ada", options, receipt=it)
    for path, it in receipts.items()
}

async def application(scope, receive, send):
    async def receiving():
        message = await receive()
        if message["type"] == "http.disconnect":
            scope["gone"].set()
        return message

    if scope["type"] == "http":
        scope["gone"] = asyncio.Event()
        await routes[scope["path"]](scope, receiving, send)
"""
SERVERS = {
    "uvicorn": "--port={port} --lifespan=off",
    "hypercorn": "--bind=127.0.0.1:{port}",
    "granian": "--port={port} --interface=asginl",
}


def post(port: int, path: str, key: str) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    connection.request("POST", path, b"{}", {"idempotency-key": path[1:] + key})
    return connection


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@on_postgresql
@pytest.mark.parametrize("server", SERVERS)
def test_a_disconnect_does_not_stop_a_handler(
    cluster: Cluster, engine: Any, key: str, tmp_path: Path, server: str
) -> None:
    (tmp_path / "shop.py").write_text(SITE)
    with socket.create_server(("127.0.0.1", 0)) as reserved:
        port = reserved.getsockname()[1]
    flags = SERVERS[server].format(port=port).split()
    settings = {"TENURE_ENDPOINTS": ",".join(cluster.endpoints), "DATABASE": str(engine.url)}
    process = subprocess.Popen(
        [sys.executable, "-m", server, *flags, "shop:application"],
        cwd=tmp_path,
        env={**environment(), **settings},
        start_new_session=True,
    )
    try:
        wait_for(lambda: is_listening(port), "the server listens")
        for path in ("/plain", "/receipt"):
            with contextlib.closing(post(port, path, key)):
                wait_for((tmp_path / f"begun{path[1:]}").exists, "the handler begins")
            with contextlib.closing(post(port, path, key)) as retry, retry.getresponse() as got:
                assert (got.status, got.getheader("idempotent-replayed")) == (201, "true")
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
