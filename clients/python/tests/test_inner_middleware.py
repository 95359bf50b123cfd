"""An application's own middleware, between whole-request receipts and the router."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import fastapi
import pytest
from starlette.background import BackgroundTask

from orders import serving
from scripted import Node
from tenure import ReceiptError
from test_fastapi_sessions import Order
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]


async def test_a_timed_out_handler_cannot_commit_in_its_dependency(engine: Any) -> None:
    async def timing_out(request: Any, call_next: Any) -> Any:
        following = asyncio.ensure_future(call_next(request))
        await begun.wait()
        try:
            return await asyncio.wait_for(following, 0)
        except TimeoutError:
            return fastapi.Response(None, 504, background=BackgroundTask(go_on))

    async def get_db(request: fastapi.Request) -> AsyncIterator[Any]:
        yield request.state.transaction
        await request.state.transaction.commit()

    async def order(db: Any = fastapi.Depends(get_db)) -> None:  # noqa: B008
        begun.set()
        await responded.wait()
        db.add(Order(name=orders.name, value=1))

    async def go_on() -> None:
        responded.set()

    begun, responded = asyncio.Event(), asyncio.Event()
    async with serving(engine, Node().async_client(), "session") as orders:
        orders.app.router.routes.clear()
        orders.app.post("/")(order)
        orders.app.middleware("http")(timing_out)
        with contextlib.suppress(ReceiptError):
            await orders.post()
        assert (responded.is_set(), orders.rows()) == (True, [])


async def test_a_background_task_writes_although_its_response_is_replaced(engine: Any) -> None:
    async def replacing(request: Any, call_next: Any) -> Any:
        await call_next(request)
        return fastapi.Response("2")

    async def audit(session: Any) -> None:
        await orders.insert(session, 2)
        await session.commit()

    async def handler(session: Any) -> Any:
        later = fastapi.BackgroundTasks()
        later.add_task(audit, session)
        return fastapi.Response(str(await orders.insert(session)), background=later)

    async with serving(engine, Node().async_client(), "session") as orders:
        orders.app.middleware("http")(replacing)
        assert (await orders.post(handler), orders.rows()) == ((200, 2), [1, 2])


async def test_a_buffering_middleware_does_not_keep_the_transaction_open(engine: Any) -> None:
    def buffering(app: Any) -> Any:
        async def call(scope: Any, receive: Any, send: Any) -> None:
            async def keep(message: Any) -> None:
                kept.append(message)
                turns.clear()

            kept: list[Any] = []
            counting = asyncio.ensure_future(count())
            await app(scope, receive, keep)
            counting.cancel()
            for message in kept:
                await send(message)

        return call

    async def count() -> None:
        while True:
            await asyncio.sleep(0)
            turns.append(None)

    turns: list[None] = []
    async with serving(engine, Node().async_client(), "session") as orders:
        orders.app.add_middleware(buffering)
        assert (await orders.post(), orders.rows()) == ((201, 1), [1])
    assert len(turns) < 5


@pytest.mark.parametrize("how", ["replaces", "merges"])
async def test_outer_middleware_sees_the_state_of_an_inner_one(engine: Any, how: str) -> None:
    def inner(app: Any) -> Any:
        async def call(scope: Any, receive: Any, send: Any) -> None:
            if how == "replaces":
                scope["state"] = {**scope["state"], "tenant": "acme"}
            else:
                scope["state"] |= {"tenant": "acme"}
            await app(scope, receive, send)

        return call

    async def outer(scope: Any, receive: Any, send: Any) -> None:
        await served(scope, receive, send)
        seen.append(scope["state"].get("tenant"))

    seen: list[object] = []
    async with serving(engine, Node().async_client(), "session") as orders:
        orders.app.add_middleware(inner)
        served, vars(orders)["served"] = orders.served, outer
        assert (await orders.post(), seen) == ((201, 1), ["acme"])
