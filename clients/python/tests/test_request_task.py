"""An ASGI handler and its principal function run in the task of their request."""

import asyncio
import uuid
from contextvars import ContextVar
from typing import Any

import anyio
import pytest
from sqlalchemy import select
from sqlalchemy.ext.asyncio import async_scoped_session

from cluster import PATIENCE
from orders import pooled
from scripted import Node
from tenure import asgi, current_lease
from test_fastapi_sessions import Order
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = pytest.mark.anyio
USER: ContextVar[str] = ContextVar("user", default="")


async def post(app: Any) -> int:
    received: asyncio.Queue[Any] = asyncio.Queue()
    sent: asyncio.Queue[Any] = asyncio.Queue()
    received.put_nowait({"type": "http.request"})
    scope = {"type": "http", "method": "POST", "path": "/", "headers": [(b"idempotency-key", b"k")]}
    await app(scope, received.get, sent.put)
    return int(sent.get_nowait()["status"])


async def created(send: Any) -> None:
    await send({"type": "http.response.start", "status": 201})
    await send({"type": "http.response.body"})


@on_postgresql
@pytest.mark.parametrize(("allows", "user"), [(False, "ada"), (True, "ada"), (True, None)])
async def test_they_share_a_session_that_is_scoped_by_task(
    engine: Any, allows: bool, user: str | None
) -> None:
    async def principal(scope: asgi.Scope) -> str | None:
        scope["order"] = await session.scalar(select(Order).filter_by(name=name))
        return user

    async def app(scope: asgi.Scope, _: object, send: Any) -> None:
        scope["order"].value += 1
        await session.commit()
        await session.remove()
        await created(send)

    name, options = uuid.uuid4().hex, asgi.Options(allow_anonymous=allows)
    async with Node().async_client() as client, pooled(engine, "session") as sessions:
        session = async_scoped_session(sessions, asyncio.current_task)
        async with sessions.begin() as db:
            db.add(Order(name=name, value=0))
        assert await post(asgi.Idempotency(app, client, "shop", principal, options)) == 201
        async with sessions() as db:
            assert await db.scalar(select(Order.value).filter_by(name=name)) == 1


@on_postgresql
@pytest.mark.parametrize("has_receipt", [False, True])
@pytest.mark.parametrize("moment", ["response", "return"])
async def test_outer_middleware_commits_a_session_that_is_scoped_by_task(
    engine: Any, has_receipt: bool, moment: str
) -> None:
    async def outer(scope: asgi.Scope, receive: Any, send: Any) -> None:
        async def sending(message: asgi.Message) -> None:
            if moment == "response":
                await session.commit()
            await send(message)

        await served(scope, receive, sending)
        await (session.commit() if moment == "return" else session.rollback())
        await session.remove()

    async def app(_: object, __: object, send: Any) -> None:
        session.add(Order(name=name, value=1))
        await created(send)

    name = uuid.uuid4().hex
    async with Node().async_client() as client, pooled(engine, "session") as sessions:
        session = async_scoped_session(sessions, asyncio.current_task)
        receipt = sessions if has_receipt else None
        served = asgi.Idempotency(app, client, name, lambda _: "ada", receipt=receipt)
        assert (await post(outer), current_lease()) == (201, None)
        async with sessions() as db:
            assert await db.scalar(select(Order.value).filter_by(name=name)) == 1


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
    async with Node().async_client() as client:
        with anyio.CancelScope() as outer:
            await post(asgi.Idempotency(app, client, "shop", lambda _: "ada"))
    assert steps == ["debit", "credit"]


class Paused:
    """A service whose handler waits until the test lets it go on."""

    def __init__(self, user: str | None) -> None:
        self.begun, self.go = asyncio.Event(), asyncio.Event()
        self.has_ended = False
        options = asgi.Options(allow_anonymous=True)
        self.app = asgi.Idempotency(self._handle, Node().async_client(), "s", self._user, options)
        self.user = user

    def _user(self, _: object) -> str | None:
        USER.set(self.user or "nobody")
        return self.user

    async def _handle(self, _: object, __: object, send: Any) -> None:
        self.begun.set()
        try:
            await self.go.wait()
            await created(send)
        finally:
            self.has_ended = True

    async def begin(self) -> asyncio.Future[int]:
        request = asyncio.ensure_future(post(self.app))
        await asyncio.wait_for(self.begun.wait(), PATIENCE)
        return request


@pytest.mark.parametrize("user", ["ada", None])
async def test_a_handler_is_cancelled_with_its_caller(user: str | None) -> None:
    service = Paused(user)
    request = await service.begin()
    request.cancel()
    await asyncio.wait([request], timeout=PATIENCE)
    assert (request.cancelled(), service.has_ended) == (True, True)
    await service.app.drain()


async def test_a_drain_neither_awaits_nor_refuses_an_anonymous_request() -> None:
    service = Paused(None)
    anonymous = await service.begin()
    await asyncio.wait_for(service.app.drain(), PATIENCE)
    service.user, service.begun = "ada", asyncio.Event()
    protected = await service.begin()
    draining = asyncio.ensure_future(service.app.drain())
    assert await asyncio.ensure_future(post(service.app)) == 503
    service.user, service.begun = None, asyncio.Event()
    during = await service.begin()
    service.go.set()
    assert [*await asyncio.gather(anonymous, protected, during, draining)] == [201, 201, 201, None]


@pytest.mark.parametrize("user", ["ada", None])
async def test_outer_middleware_sees_the_context_variables_of_the_principal(
    user: str | None,
) -> None:
    service = Paused(user)
    service.go.set()
    assert (await post(service.app), USER.get()) == (201, user or "nobody")
    await service.app.drain()
