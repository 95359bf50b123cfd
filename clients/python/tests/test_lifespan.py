"""The end of an ASGI application's lifespan."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import fastapi
import pytest

from cluster import PATIENCE
from scripted import Node
from tenure import asgi

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("awaits_leader", [True, False])
async def test_the_application_releases_its_locks_before_the_client_closes(
    awaits_leader: bool,
) -> None:
    async def lead() -> None:
        async with client.lock("leaders", "shop"):
            leads.set()
            await asyncio.Event().wait()

    @contextlib.asynccontextmanager
    async def lifespan(_: Any) -> AsyncIterator[None]:
        leader = asyncio.ensure_future(lead())
        await leads.wait()
        yield
        leader.cancel()
        if awaits_leader:
            await asyncio.wait([leader])

    async def send(message: asgi.Message) -> None:
        sent.append((message["type"], node.count("/v1/release") + node.count("/v1/abandon")))

    node, leads = Node(), asyncio.Event()
    client = node.async_client(close_timeout=3 * PATIENCE)
    app = asgi.Idempotency(fastapi.FastAPI(lifespan=lifespan), client, "shop", lambda _: "ada")
    sent: list[tuple[str, int]] = []
    messages: asyncio.Queue[asgi.Message] = asyncio.Queue()
    for step in ("startup", "shutdown"):
        messages.put_nowait({"type": f"lifespan.{step}"})
    await asyncio.wait_for(app({"type": "lifespan"}, messages.get, send), PATIENCE)
    assert sent == [("lifespan.startup.complete", 0), ("lifespan.shutdown.complete", 1)]
