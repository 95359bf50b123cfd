"""Receipts on the oldest FastAPI and Starlette that the package declares, and on older ones."""

import os
import re
import subprocess
import sys
from pathlib import Path

from conftest import PACKAGE

SUITES = [
    "test_fastapi_sessions",
    "test_inner_middleware",
    "test_late_queries",
    "test_session_dependency",
]
# These versions close a dependency's session before the background tasks, with or without Tenure.
SELECTED = "postgresql and not (follows_the_commit or psycopg or asyncpg or than_connections)"
HANDLED = """
import asyncio, sys
sys.path.append("tests")
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route
from scripted import Node
from tenure import asgi

async def main():
    handlers = {ZeroDivisionError: lambda *_: Response("sorry")}
    routes = [Route("/", lambda _: 1 / 0, methods=["POST"])]
    app = Starlette(routes=routes, exception_handlers=handlers)
    node, received = Node(), asyncio.Queue()
    received.put_nowait({"type": "http.request"})
    head = {"type": "http", "method": "POST", "path": "/", "headers": [(b"idempotency-key", b"k")]}
    guarded = asgi.Idempotency(app, node.async_client(), "shop", id)
    await guarded(head, received.get, asyncio.Queue().put)
    print(node.sends[-1].path)

asyncio.run(main())
"""


def run_with(folder: Path, packages: list[str], *arguments: str) -> str:
    """Runs Python with these packages in place of the installed ones. Returns its output."""
    install = [sys.executable, "-m", "pip", "install", "-q", "--disable-pip-version-check"]
    subprocess.run([*install, "--no-deps", "--target", str(folder), *packages], check=True)
    environment = {**os.environ, "PYTHONPATH": f"{folder}{os.pathsep}{PACKAGE / 'src'}"}
    ran = subprocess.run(
        [sys.executable, *arguments], cwd=PACKAGE, env=environment, capture_output=True, text=True
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def test_receipts_work_on_the_oldest_declared_versions(tmp_path: Path) -> None:
    declared = re.findall(r'"(fastapi|starlette)>=(.*?)"', (PACKAGE / "pyproject.toml").read_text())
    assert len(declared) == 2
    pytest = ["-m", "pytest", "-p", "no:cacheprovider", "-W", "ignore", "-k", SELECTED]
    oldest = [f"{name}=={version}" for name, version in declared]
    run_with(tmp_path, oldest, *pytest, *(f"tests/{suite}.py" for suite in SUITES))


def test_a_handled_error_is_seen_on_an_older_starlette(tmp_path: Path) -> None:
    assert "/v1/abandon" in run_with(tmp_path, ["starlette==0.27.0"], "-c", HANDLED)
