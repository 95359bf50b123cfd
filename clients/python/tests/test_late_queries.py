"""The guard against late queries stops those queries, and nothing else."""

import asyncio
import contextlib
from typing import Any

import fastapi
import pytest
from fastapi.responses import StreamingResponse
from starlette.background import BackgroundTask

from orders import LIBRARIES, serving
from scripted import Node
from tenure import ReceiptError
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]


async def passing(request: Any, call_next: Any) -> Any:
    return await call_next(request)


class Eager:
    """Lets the application go on before its response is passed on, as Starlette 0.x does."""

    def __init__(self, app: Any) -> None:
        self._app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        sent: asyncio.Queue[Any] = asyncio.Queue()
        inner = asyncio.ensure_future(self._app(scope, receive, sent.put))
        message = {"more_body": True}
        while message.get("more_body") or "status" in message:
            await send(message := await sent.get())
        await inner


@pytest.mark.parametrize("inner", ["none", "http", "eager"])
@pytest.mark.parametrize("is_stream", [False, True])
async def test_a_background_task_writes_through_the_session(
    engine: Any, inner: str, is_stream: bool
) -> None:
    async def audit(session: Any) -> None:
        await orders.insert(session, 2)
        await session.commit()

    async def handler(session: Any) -> Any:
        await orders.insert(session)
        later = fastapi.BackgroundTasks()
        later.add_task(audit, session)
        if is_stream:
            return StreamingResponse(iter(["1"]), background=later)
        return fastapi.Response("1", background=later)

    async with serving(engine, Node().async_client(), "session") as orders:
        if inner == "http":
            orders.app.middleware("http")(passing)
        elif inner == "eager":
            orders.app.add_middleware(Eager)
        assert (await orders.post(handler), orders.rows()) == ((200, 1), [1, 2])


async def test_a_handler_that_a_middleware_has_timed_out_cannot_write(engine: Any) -> None:
    async def timing_out(request: Any, call_next: Any) -> Any:
        tasks.append(asyncio.ensure_future(call_next(request)))
        await begun.wait()
        return fastapi.Response(None, 504, background=BackgroundTask(go_on))

    async def go_on() -> None:
        responded.set()

    async def handler(session: Any) -> None:
        begun.set()
        await responded.wait()
        with pytest.raises(ReceiptError, match="has ended"):
            await orders.insert(session)

    begun, responded = asyncio.Event(), asyncio.Event()
    tasks: list[Any] = []
    async with serving(engine, Node().async_client(), "session") as orders:
        orders.app.middleware("http")(timing_out)
        assert (await orders.post(handler), orders.rows()) == ((504, None), [])
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_psycopg_keeps_its_pipeline_copy_and_cursors(engine: Any) -> None:
    async def handler(tx: Any) -> Any:
        async with tx.pipeline() as pipeline:
            await orders.insert(tx, 1)
            await pipeline.sync()
            async with tx.transaction():
                await orders.insert(tx, 2)
        async with tx.cursor() as cursor:
            await cursor.executemany("INSERT INTO orders VALUES (%s, 3)", [[orders.name]])
            async with cursor.copy("COPY orders FROM STDIN") as copy:
                await copy.write_row([orders.name, 4])
            streamed = [row async for row in cursor.stream("SELECT 5")]
        async with tx.cursor("named") as cursor:
            return [*streamed, await (await cursor.execute("SELECT 6")).fetchone()]

    async with serving(engine, Node().async_client(), "psycopg") as orders:
        assert (await orders.post(handler), orders.rows()) == ((201, [[5], [6]]), [1, 2, 3, 4])


async def test_asyncpg_keeps_its_statements_copy_and_cursors(engine: Any) -> None:
    async def handler(tx: Any) -> Any:
        insert = await tx.prepare("INSERT INTO orders VALUES ($1, $2)")
        await insert.executemany([(orders.name, 1)])
        async with tx.transaction():
            await tx.copy_records_to_table("orders", records=[(orders.name, 2)])
        return [len(insert.get_parameters())] + [row[0] async for row in tx.cursor("SELECT 5")]

    async with serving(engine, Node().async_client(), "asyncpg") as orders:
        assert (await orders.post(handler), orders.rows()) == ((201, [2, 5]), [1, 2])


@pytest.mark.parametrize("library", LIBRARIES[1:])
async def test_a_handle_answers_questions_after_its_body(engine: Any, library: str) -> None:
    async def handler(tx: Any) -> None:
        left.append(tx)

    left: list[Any] = []
    async with serving(engine, Node().async_client(), library) as orders:
        await orders.post(handler)
        [tx] = left
        if library == "psycopg":
            assert (tx.closed, tx.lock.locked()) == (False, False)
        else:
            assert not tx.in_transaction()
        if library == "session":
            assert tx.get_bind().name == "postgresql"
            with contextlib.suppress(ReceiptError):
                await tx.connection()
                pytest.fail("the session has checked out another connection")
