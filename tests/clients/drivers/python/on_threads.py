"""Performs steps with ``tenure.Client``, each in a thread or a greenlet."""

import contextlib
import functools
import json
import os
import queue
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import protocol
import sql
from protocol import Fields

import tenure
from tenure import receipts


class Threads:
    def __init__(self) -> None:
        self.clients: dict[str, tenure.Client] = {}
        self.strict: dict[str, Callable[[], tenure.Client]] = {}
        self.servers: dict[str, contextlib.ExitStack] = {}
        self.stores: dict[tuple[str, str], Any] = {}
        self.gates: dict[int, tuple[Fields, queue.Queue[Fields]]] = {}

    def serve(self, read_line: Callable[[], bytes]) -> None:
        while line := read_line():
            step = json.loads(line)
            if step["do"] not in ("open", "cancel"):
                threading.Thread(target=self.perform, args=[step], daemon=True).start()
                continue
            for gate, (of, opened) in self.gates.copy().items():
                is_cut_off = of["id"] == step.get("call") and not of.get("stubborn")
                if gate == step.get("gate") or is_cut_off:
                    opened.put(step)

    def perform(self, step: Fields) -> None:
        try:
            outcome = getattr(self, f"do_{step['do']}", lambda _: {"outcome": "unsupported"})(step)
        except BaseException as error:  # noqa: BLE001 - it is reported
            outcome = protocol.failure_of(error, step)
        protocol.report({"id": step["id"], **outcome})

    def gate(self, step: Fields, leases: protocol.Leases, line: Fields) -> Fields:
        """An action, up to its result. Returns how it was opened."""
        gate, opened = next(protocol.GATES), queue.Queue[Fields]()
        self.gates[gate] = step, opened
        protocol.report({"id": step["id"], "gate": gate, **line})
        how = opened.get()
        del self.gates[gate]
        if how["do"] == "cancel":
            raise protocol.Interrupt
        protocol.prepare(how, leases)
        if how.get("until_lost"):
            assert isinstance(leases[0], (tenure.Lease, tenure.Lock))
            leases[0].lost.wait()
        if how.get("stop"):
            leases[0].check()
        if "first" in how:
            self.perform(how["first"])
        protocol.fail_if_told(how)
        if how.get("then") == "transaction":
            assert isinstance(leases[0], tenure.Held)
            return self.gate(step, leases, {"in": "action", **self.transact(step, leases[0], how)})
        return how

    def transact(self, step: Fields, lease: tenure.Held, how: Fields) -> Fields:
        def body(db: Any) -> Any:
            sql.execute(db, how["sql"])
            return protocol.value_of(self.gate(step, (), {"in": "body"}), {})

        try:
            with contextlib.ExitStack() as stack:
                db = step.get("joined") or stack.enter_context(sql.connect(how["database"]))
                if how.get("begun"):
                    sql.execute(db, "SELECT 1")
                value = lease.transaction(db, body, **protocol.arguments(how, "step", "wait_ms"))
        except Exception:
            if not how.get("catch"):
                raise
            return {"caught": True}
        return {"value": json.dumps(value)}

    def do_schema(self, step: Fields) -> Fields:
        return sql.schema(step)

    def do_sweep(self, step: Fields) -> Fields:
        with sql.connect(step["database"]) as db:
            count = receipts.sweep(db, **protocol.arguments(step, "older_than_ms", "batch"))
        return {"outcome": "ok", "count": count}

    def act(self, step: Fields) -> Fields:
        leases = tenure.current_leases()
        return self.gate(step, leases, protocol.began(leases))

    def do_client(self, step: Fields) -> Fields:
        settings = protocol.of_client(step)
        self.clients[step["client"]] = tenure.Client(**settings)
        self.strict[step["client"]] = functools.cache(
            lambda: tenure.Client(**settings, strict_results=True)
        )
        return {"outcome": "ok"}

    def do_close(self, step: Fields) -> Fields:
        self.servers.pop(step["client"], contextlib.ExitStack()).close()
        self.clients[step["client"]].close()
        return {"outcome": "ok"}

    def do_fingerprint(self, step: Fields) -> Fields:
        return protocol.fingerprint(step)

    def do_once(self, step: Fields) -> Fields:
        if "within" in step:
            with sql.connect(step.pop("within")) as db, sql.begin(db):
                reported = self.do_once({**step, "joined": db})
                self.gate(step, (), {"in": "caller"})
            return reported
        name = step["client"]
        client = self.strict[name]() if step.get("strict") else self.clients[name]
        given = protocol.of_lease(step)
        try:
            outcome = client.once(
                fn=lambda: protocol.value_of(self.act(step), step),
                returns=protocol.type_of(step).named,
                **given,
            )
        except tenure.ResultTooLarge as error:
            if "less" in step:
                less = tenure.Payload.of_json(json.loads(step["less"]))
                client.complete(given["scope"], given["key"], error.token, less)
            raise
        return protocol.outcome_of(outcome, step)

    def do_consume(self, step: Fields) -> Fields:
        def action() -> Any:
            return protocol.value_of(self.act(step), step)

        client = self.clients[step["client"]]
        return protocol.consumed(client.consume(action=action, **protocol.of_lease(step)))

    def do_lease(self, step: Fields) -> Fields:
        try:
            lease = self.clients[step["client"]].lease(**protocol.of_lease(step))
        except tenure.AlreadyComplete as complete:
            return protocol.found(complete)
        with lease:
            how = self.gate(step, (lease,), protocol.began((lease,)))
            if how.get("then") == "release":
                lease.release()
            if how.get("then") in ("release", "leave"):
                return {"outcome": "ok"}
            try:
                lease.complete(tenure.Payload.of_json(protocol.value_of(how, step)))
            except tenure.TenureError as error:
                return protocol.unrecorded(error, how)
        return {"outcome": "ran", "value": how.get("value")}

    def do_lock(self, step: Fields) -> Fields:
        with self.clients[step["client"]].lock(**protocol.of_lock(step)) as lock:
            self.gate(step, (lock,), protocol.locked(lock))
        return {"outcome": "ok"}

    def do_holders(self, step: Fields) -> Fields:
        holders = self.clients[step["client"]].holders(step["scope"], step["key"])
        for _ in range(step["count"]):
            protocol.seen(step, next(holders))
        return {"outcome": "ok"}

    def do_extend(self, step: Fields) -> Fields:
        self.clients[step["client"]].extend(token=step["token"], **protocol.of_lease(step))
        return {"outcome": "ok"}

    def do_once_many(self, step: Fields) -> Fields:
        def action(given: Any) -> Any:
            self.act(step)
            return given

        options = protocol.arguments(step, "lease_ms", "together", "independent")
        client = self.clients[step["client"]]
        outcomes = client.once_many(step["scope"], step["keys"], str, action, **options)
        return protocol.outcome_of(outcomes, step)

    def do_fork(self, step: Fields) -> Fields:
        once = self.clients[step["client"]].once
        return protocol.in_a_child(
            lambda: protocol.outcome_of(once(step["scope"], step["key"], os.getpid), step)
        )

    def do_serve(self, step: Fields) -> Fields:
        import web

        servers = self.servers.setdefault(step["client"], contextlib.ExitStack())
        serving = web.serve_wsgi(step, self.clients[step["client"]], self.gate)
        return {"outcome": "ok", "port": servers.enter_context(serving)}

    def do_powertools(self, step: Fields) -> Fields:
        from aws_lambda_powertools.utilities import idempotency
        from aws_lambda_powertools.utilities.idempotency import exceptions

        from tenure.powertools import TenurePersistenceLayer

        made = TenurePersistenceLayer(self.clients[step["client"]], scope=step["scope"])
        store = self.stores.setdefault((step["client"], step["scope"]), made)
        validated = "amount" if step.get("validate") else ""
        config = idempotency.IdempotencyConfig("id", payload_validation_jmespath=validated)
        runs: list[Fields] = []

        @idempotency.idempotent(persistence_store=store, config=config, key_prefix=step["function"])
        def function(event: Fields, context: Any) -> Any:
            runs.append(self.gate(step, (), {}))
            return protocol.value_of(runs[0], step)

        left = step.get("remaining_ms", 30_000)
        try:
            value = function(
                step["event"], SimpleNamespace(get_remaining_time_in_millis=lambda: left)
            )
        except exceptions.IdempotencyAlreadyInProgressError as error:
            expired = getattr(error.__cause__, "expired", False)
            return {"outcome": "in_progress", "expired": expired, "message": str(error)}
        except exceptions.IdempotencyValidationError as error:
            return {"outcome": "mismatch", "message": str(error)}
        except exceptions.IdempotencyPersistenceLayerError as error:
            return protocol.failure_of(error.__cause__ or error, step)
        return {"outcome": "ran" if runs else "replayed", "value": json.dumps(value)}
