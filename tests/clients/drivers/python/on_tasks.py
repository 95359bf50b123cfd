"""Performs steps with ``tenure.AsyncClient``, each in a task."""

import asyncio
import contextlib
import functools
import json
import os
import sys
from collections.abc import Callable
from typing import Any

import protocol
import sql
from protocol import Fields

import tenure
from tenure import receipts


class Tasks:
    def __init__(self) -> None:
        self.clients: dict[str, tenure.AsyncClient] = {}
        self.strict: dict[str, Callable[[], tenure.AsyncClient]] = {}
        self.servers: dict[str, contextlib.AsyncExitStack] = {}
        self.calls: dict[int, asyncio.Task[None]] = {}
        self.gates: dict[int, asyncio.Queue[Fields]] = {}

    async def serve(self) -> None:
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            step = json.loads(line)
            if step["do"] == "open":
                self.gates.get(step["gate"], asyncio.Queue()).put_nowait(step)
            elif step["do"] != "cancel":
                self.calls[step["id"]] = asyncio.ensure_future(self.perform(step))
            elif step["call"] in self.calls:
                self.calls[step["call"]].cancel()
        os._exit(0)

    async def perform(self, step: Fields) -> None:
        try:
            do = getattr(self, f"do_{step['do']}", None)
            outcome = {"outcome": "unsupported"} if do is None else await do(step)
        except BaseException as error:  # noqa: BLE001 - it is reported
            outcome = protocol.failure_of(error, step)
        self.calls.pop(step["id"], None)
        protocol.report({"id": step["id"], **outcome})

    async def gate(self, step: Fields, leases: protocol.Leases, line: Fields) -> Fields:
        """An action, up to its result. Returns how it was opened."""
        gate, how = next(protocol.GATES), None
        opened = self.gates[gate] = asyncio.Queue()
        protocol.report({"id": step["id"], "gate": gate, **line})
        while how is None:
            try:
                how = await opened.get()
            except asyncio.CancelledError:
                is_lost = step["do"] in ("once", "consume") and any(
                    lease.lost.is_set() for lease in leases
                )
                if not (step.get("stubborn") or is_lost):
                    raise
        del self.gates[gate]
        protocol.prepare(how, leases)
        if how.get("until_lost"):
            assert isinstance(leases[0], (tenure.AsyncLease, tenure.AsyncLock))
            with contextlib.suppress(asyncio.CancelledError):
                await leases[0].lost.wait()
        if how.get("stop"):
            if step["do"] == "consume":
                leases[0].check()
            raise asyncio.CancelledError
        if "first" in how:
            await self.perform(how["first"])
        protocol.fail_if_told(how)
        if how.get("then") == "transaction":
            assert isinstance(leases[0], tenure.Held)
            seen = await self.transact(step, leases[0], how)
            return await self.gate(step, leases, {"in": "action", **seen})
        return how

    async def transact(self, step: Fields, lease: tenure.Held, how: Fields) -> Fields:
        async def body(db: Any) -> Any:
            await sql.execute(db, how["sql"])
            return protocol.value_of(await self.gate(step, (), {"in": "body"}), {})

        options = protocol.arguments(how, "step", "wait_ms")
        try:
            async with contextlib.AsyncExitStack() as stack:
                db = step.get("joined") or await stack.enter_async_context(
                    sql.aconnect(how["database"])
                )
                if how.get("begun"):
                    await sql.execute(db, "SELECT 1")
                value = await lease.atransaction(db, body, **options)
        except Exception:
            if not how.get("catch"):
                raise
            return {"caught": True}
        return {"value": json.dumps(value)}

    async def do_schema(self, step: Fields) -> Fields:
        return sql.schema(step)

    async def do_sweep(self, step: Fields) -> Fields:
        async with sql.aconnect(step["database"]) as db:
            count = await receipts.asweep(db, **protocol.arguments(step, "older_than_ms", "batch"))
        return {"outcome": "ok", "count": count}

    async def act(self, step: Fields) -> Fields:
        leases = tenure.current_leases()
        return await self.gate(step, leases, protocol.began(leases))

    async def do_client(self, step: Fields) -> Fields:
        settings = protocol.of_client(step)
        self.clients[step["client"]] = tenure.AsyncClient(**settings)
        self.strict[step["client"]] = functools.cache(
            lambda: tenure.AsyncClient(**settings, strict_results=True)
        )
        return {"outcome": "ok"}

    async def do_close(self, step: Fields) -> Fields:
        await self.servers.pop(step["client"], contextlib.AsyncExitStack()).aclose()
        await self.clients[step["client"]].aclose()
        return {"outcome": "ok"}

    async def do_fingerprint(self, step: Fields) -> Fields:
        return protocol.fingerprint(step)

    async def do_once(self, step: Fields) -> Fields:
        if "within" in step:
            async with sql.aconnect(step.pop("within")) as db, sql.begin(db):
                reported = await self.do_once({**step, "joined": db})
                await self.gate(step, (), {"in": "caller"})
            return reported

        async def action() -> Any:
            return protocol.value_of(await self.act(step), step)

        name = step["client"]
        client = self.strict[name]() if step.get("strict") else self.clients[name]
        given = protocol.of_lease(step)
        try:
            outcome = await client.once(fn=action, returns=protocol.type_of(step).named, **given)
        except tenure.ResultTooLarge as error:
            if "less" in step:
                less = tenure.Payload.of_json(json.loads(step["less"]))
                await client.complete(given["scope"], given["key"], error.token, less)
            raise
        return protocol.outcome_of(outcome, step)

    async def do_consume(self, step: Fields) -> Fields:
        async def action() -> Any:
            return protocol.value_of(await self.act(step), step)

        client = self.clients[step["client"]]
        return protocol.consumed(await client.consume(action=action, **protocol.of_lease(step)))

    async def do_lease(self, step: Fields) -> Fields:
        try:
            lease = await self.clients[step["client"]].lease(**protocol.of_lease(step))
        except tenure.AlreadyComplete as complete:
            return protocol.found(complete)
        async with lease:
            how = await self.gate(step, (lease,), protocol.began((lease,)))
            if how.get("then") == "release":
                await lease.release()
            if how.get("then") in ("release", "leave"):
                return {"outcome": "ok"}
            try:
                await lease.complete(tenure.Payload.of_json(protocol.value_of(how, step)))
            except tenure.TenureError as error:
                return protocol.unrecorded(error, how)
        return {"outcome": "ran", "value": how.get("value")}

    async def do_lock(self, step: Fields) -> Fields:
        async with self.clients[step["client"]].lock(**protocol.of_lock(step)) as lock:
            await self.gate(step, (lock,), protocol.locked(lock))
        return {"outcome": "ok"}

    async def do_holders(self, step: Fields) -> Fields:
        holders = self.clients[step["client"]].holders(step["scope"], step["key"])
        for _ in range(step["count"]):
            protocol.seen(step, await holders.__anext__())
        return {"outcome": "ok"}

    async def do_extend(self, step: Fields) -> Fields:
        await self.clients[step["client"]].extend(token=step["token"], **protocol.of_lease(step))
        return {"outcome": "ok"}

    async def do_once_many(self, step: Fields) -> Fields:
        async def action(given: Any) -> Any:
            await self.act(step)
            return given

        options = protocol.arguments(step, "lease_ms", "together", "independent")
        client = self.clients[step["client"]]
        outcomes = await client.once_many(step["scope"], step["keys"], str, action, **options)
        return protocol.outcome_of(outcomes, step)

    async def do_fork(self, step: Fields) -> Fields:
        async def process() -> int:
            return os.getpid()

        async def run() -> Fields:
            outcome = await self.clients[step["client"]].once(step["scope"], step["key"], process)
            return protocol.outcome_of(outcome, step)

        # The child of a thread without an event loop can start its own.
        return await asyncio.to_thread(protocol.in_a_child, lambda: asyncio.run(run()))

    async def do_serve(self, step: Fields) -> Fields:
        import web

        servers = self.servers.setdefault(step["client"], contextlib.AsyncExitStack())
        serving = web.serve_asgi(step, self.clients[step["client"]], self.gate)
        return {"outcome": "ok", "port": await servers.enter_async_context(serving)}
