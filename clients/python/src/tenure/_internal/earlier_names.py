"""Keeps the paths that private modules had in earlier releases.

An old path gives the same module object as the new one, so ``mock.patch`` works through either.
Type checkers cannot read this table. An old path that programs need also has a ``.pyi`` file.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast

MOVED = {
    "tenure.acquiring": "tenure._internal.lease.acquire",
    "tenure.blocks": "tenure._internal.lease.blocks",
    "tenure.call": "tenure._internal.call.delivery",
    "tenure.cut_off": "tenure._internal.call.cut_off",
    "tenure.deadline": "tenure._internal.lease.deadline",
    "tenure.defaults": "tenure._internal.value.defaults",
    "tenure.ending": "tenure._internal.lease.ending",
    "tenure.exits": "tenure._internal.lease.exits",
    "tenure.frozen": "tenure._internal.value.frozen",
    "tenure.greeting": "tenure._internal.call.handshake",
    "tenure.handshake": "tenure._internal.call.handshake",
    "tenure.heartbeats": "tenure._internal.lease.heartbeat",
    "tenure.hello": "tenure._internal.call.dial",
    "tenure.holding": "tenure._internal.lease.hold",
    "tenure.http1": "tenure._internal.call.http1",
    "tenure.idempotency.asgi_receipt": "tenure._internal.idempotency.asgi_receipt",
    "tenure.idempotency.coding": "tenure._internal.idempotency.coding",
    "tenure.idempotency.fallback": "tenure._internal.idempotency.fallback",
    "tenure.idempotency.finality": "tenure._internal.idempotency.finality",
    "tenure.idempotency.gate": "tenure._internal.idempotency.request_guard",
    "tenure.idempotency.identity": "tenure._internal.idempotency.identity",
    "tenure.idempotency.key": "tenure._internal.idempotency.key",
    "tenure.idempotency.outage": "tenure._internal.idempotency.outage",
    "tenure.idempotency.places": "tenure._internal.idempotency.places",
    "tenure.idempotency.problem": "tenure._internal.idempotency.problem",
    "tenure.idempotency.whole": "tenure._internal.idempotency.whole_request",
    "tenure.inputs": "tenure._internal.call.inputs",
    "tenure.joining": "tenure._internal.lease.joining",
    "tenure.keeper": "tenure._internal.lease.background",
    "tenure.lanes": "tenure._internal.call.lanes",
    "tenure.liveness": "tenure._internal.call.liveness",
    "tenure.locks": "tenure._internal.lock.waiter",
    "tenure.models": "tenure._internal.value.models",
    "tenure.names": "tenure._internal.call.dns",
    "tenure.native": "tenure._internal.call.unpatched",
    "tenure.near": "tenure._internal.call.home",
    "tenure.operations": "tenure._internal.call.operations",
    "tenure.pending": "tenure._internal.lease.pending",
    "tenure.phases": "tenure._internal.lease.phases",
    "tenure.receipts.contract": "tenure._internal.receipts.contract",
    "tenure.receipts.database": "tenure._internal.receipts.database",
    "tenure.receipts.dialects": "tenure._internal.receipts.dialects",
    "tenure.receipts.drivers": "tenure._internal.receipts.drivers",
    "tenure.receipts.isolation": "tenure._internal.receipts.isolation",
    "tenure.receipts.ledger": "tenure._internal.receipts.ledger",
    "tenure.receipts.lifetime": "tenure._internal.receipts.lifetime",
    "tenure.receipts.protocol": "tenure._internal.receipts.protocol",
    "tenure.receipts.request": "tenure._internal.receipts.request",
    "tenure.receipts.uncommitted": "tenure._internal.receipts.uncommitted",
    "tenure.rotation": "tenure._internal.call.turns",
    "tenure.route": "tenure._internal.call.route",
    "tenure.security": "tenure._internal.call.credential",
    "tenure.settings": "tenure._internal.settings",
    "tenure.shape": "tenure._internal.value.shape",
    "tenure.steps": "tenure._internal.call.steps",
    "tenure.tasks.connections": "tenure._internal.call.task_connections",
    "tenure.threads.connections": "tenure._internal.call.thread_connections",
    "tenure.threads.signals": "tenure._internal.lease.signals",
    "tenure.trace": "tenure._internal.call.trace",
    "tenure.turns": "tenure._internal.call.fifo",
    "tenure.typed": "tenure._internal.value.typed",
    "tenure.withdrawal": "tenure._internal.lease.withdrawal",
}


class _Importer:
    """The finder and loader of old paths. Importing ``importlib.abc`` for its bases is slow."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, cast(Any, self)) if name in MOVED else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = importlib.import_module(MOVED[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        # Python has given the module the spec of its old path, which would break a reload.
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state


def keep_paths() -> None:
    """Makes each old path importable, without importing a module."""
    sys.meta_path.append(_Importer())
    for old, new in MOVED.items():
        package, _, name = old.rpartition(".")
        if new in sys.modules and package in sys.modules:
            sys.modules[old] = sys.modules[new]
            setattr(sys.modules[package], name, sys.modules[new])


def keep_attributes(package: str) -> None:
    """For a package with moved modules that ``import tenure`` does not load. Each is imported when
    its attribute is first used."""

    def load(name: str) -> ModuleType:
        if f"{package}.{name}" not in MOVED:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return importlib.import_module(f"{package}.{name}")

    # A type checker that saw this function would accept any misspelled attribute.
    vars(sys.modules[package])["__getattr__"] = load
