"""With ``inline_principal``, an anonymous request with a key stays in its caller's task."""

from __future__ import annotations

import asyncio
import uuid
from typing import Any

import anyio
import pytest
from sqlalchemy import select
from sqlalchemy.ext.asyncio import async_scoped_session

from orders import pooled
from scripted import Node
from tenure import asgi
from test_fastapi_sessions import Order
from test_principal_task import Paused, created, post
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = pytest.mark.anyio


def wrapped(app: Any, user: str | None = None) -> asgi.Idempotency:
    client, options = Node().async_client(), asgi.Options(allow_anonymous=True)
    return asgi.Idempotency(app, client, "shop", lambda _: user, options, inline_principal=True)


@on_postgresql
@pytest.mark.parametrize(("place", "user"), [("outer", None), ("inner", None), ("inner", "ada")])
async def test_middleware_owns_a_task_scoped_session(
    engine: Any, place: str, user: str | None
) -> None:
    def committing(inner: Any) -> Any:
        async def middleware(*request: Any) -> None:
            await inner(*request)
            await session.commit()
            await session.remove()

        return middleware

    async def app(_: object, __: object, send: Any) -> None:
        session.add(Order(name=name, value=1))
        await session.flush()
        await created(send)

    name = uuid.uuid4().hex
    async with pooled(engine, "session") as sessions:
        session = async_scoped_session(sessions, asyncio.current_task)
        served = wrapped(app if place == "outer" else committing(app), user)
        assert await post(committing(served) if place == "outer" else served) == 201
        await served.drain()
        async with sessions() as db:
            assert await db.scalar(select(Order.value).filter_by(name=name)) == 1
        assert sessions.kw["bind"].pool.checkedout() == 0


async def test_a_shield_holds_against_an_outer_cancel() -> None:
    async def app(*_: object) -> None:
        with anyio.CancelScope(shield=True):
            steps.append("debit")
            outer.cancel()
            for _turn in range(10):
                await anyio.lowlevel.checkpoint()
            steps.append("credit")
        await anyio.sleep_forever()

    steps: list[str] = []
    with anyio.CancelScope() as outer:
        await post(wrapped(app))
    assert steps == ["debit", "credit"]


async def test_a_deduplicated_handler_still_survives_its_caller() -> None:
    service = Paused("ada")
    service.app = wrapped(service._handle, "ada")
    request = await service.begin()
    request.cancel()
    await asyncio.wait([request])
    assert not service.has_ended
    service.go.set()
    await service.app.drain()
    assert service.has_ended
