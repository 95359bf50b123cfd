"""Gives every wrapper the same shape, so that one scenario serves them all: a call starts, its
action waits at a gate, and the call has an outcome."""

import itertools
from abc import ABC, abstractmethod
from collections import Counter
from typing import ClassVar

from harness.cluster import Cluster
from harness.waiting import START_UP, Failure
from runner.driver import Driver
from runner.inbox import Inbox, Report
from runner.judge import Fields, expect

KEY = "k"
VALUE = '"k"'
"""What an action returns by default. It is the key, as in ``once_many``."""
LEASE_MS = 600_000
"""So long that no heartbeat comes between two steps."""

_clients = itertools.count(1)


class Caller(ABC):
    """A program that uses one wrapper."""

    def __init__(self, cluster: Cluster, inbox: Inbox, scope: str) -> None:
        self.cluster, self.inbox, self.scope = cluster, inbox, scope

    @abstractmethod
    def start(self, call: str, options: Fields) -> None: ...

    @abstractmethod
    def cancel(self, call: str) -> None: ...

    @abstractmethod
    def close(self) -> None:
        """Starts to close. The outcome has the name ``close``."""

    def name(self, key: str) -> Fields:
        """The record of a call with this key."""
        return {"scope": self.scope, "key": key}

    def policy(self) -> Fields:
        """What a steal policy must name to cover the records."""
        return {"scope": self.scope}

    def open(self, gate: Report, how: Fields) -> None:
        if not gate.open:
            raise Failure(f"the action did not run: {gate.fields}")
        gate.open({"then": "return", "value": VALUE, **how})

    def outcome(self, fields: Fields) -> Fields:
        return fields


class Client(Caller):
    """A client in a driver. ``wrapper`` is the step that makes a call."""

    def __init__(
        self,
        cluster: Cluster,
        inbox: Inbox,
        scope: str,
        driver: Driver,
        wrapper: str,
        settings: Fields,
    ) -> None:
        super().__init__(cluster, inbox, scope)
        self.driver, self.wrapper = driver, wrapper
        self.client_name = f"client-{next(_clients)}"
        self._ids: dict[str, int] = {}
        self._sockets_before, self._threads_before = driver.sockets(), driver.threads()
        self.perform({"do": "client", "http": cluster.http, "rpc": cluster.rpc, **settings})

    def sockets(self) -> int:
        return self.driver.sockets() - self._sockets_before

    def threads(self) -> int:
        return self.driver.threads() - self._threads_before

    def prepare(self, call: str, step: Fields) -> Fields:
        line = self.driver.announce(self.inbox, call, {"client": self.client_name, **step})
        self._ids[call] = line["id"]
        return line

    def perform(self, step: Fields) -> Fields:
        self.driver.send(self.inbox, self.prepare(step["do"], step))
        done = self.inbox.outcome(step["do"], START_UP)
        expect({"outcome": "ok"}, done)
        return done

    def step(self, options: Fields) -> Fields:
        return {"do": self.wrapper, "scope": self.scope, "key": KEY, "lease_ms": LEASE_MS} | options

    def start(self, call: str, options: Fields) -> None:
        self.driver.send(self.inbox, self.prepare(call, self.step(options)))

    def cancel(self, call: str) -> None:
        self.driver.send(self.inbox, {"do": "cancel", "call": self._ids[call]})

    def close(self) -> None:
        self.driver.send(self.inbox, self.prepare("close", {"do": "close"}))


class Lock(Client):
    def open(self, gate: Report, how: Fields) -> None:
        super().open(gate, {"then": "leave", **how})


class OnceMany(Client):
    """Without ``keys``, a call has one item, and that item's outcome. A sequential call keeps the
    order, unless the scenario sets ``independent``. There, null means no choice. Any other call has
    ``counts``: the number of items with each outcome."""

    def step(self, options: Fields) -> Fields:
        step = super().step(options)
        if not step.get("together"):
            step.setdefault("independent", False)
        if step.get("independent") is None:
            step.pop("independent", None)
        return {"keys": [step.pop("key")], **step}

    def outcome(self, fields: Fields) -> Fields:
        items = fields.get("items", [])
        counts = Counter(item["outcome"] for item in items)
        return fields | (items[0] if len(items) == 1 else {"counts": counts})


class Powertools(Client):
    _keys: ClassVar[dict[tuple[Driver, str], str]] = {}

    def start(self, call: str, options: Fields) -> None:
        # The first call loads Powertools, for which only the probe has the patience.
        self.name(KEY)
        super().start(call, options)

    def step(self, options: Fields) -> Fields:
        step = {"function": "f", **super().step(options)}
        event = {"id": step.pop("key"), "amount": step.pop("amount", 1)}
        return {"event": event, "remaining_ms": step.pop("lease_ms"), **step}

    def name(self, key: str) -> Fields:
        """Powertools makes the key of the record, in another way in each language. A call in a
        scope of its own shows it."""
        if (self.driver, key) not in self._keys:
            scope = f"{self.scope}-probe-{key}"
            super().start("probe", {"scope": scope, "key": key})
            self.open(self.inbox.take("probe", START_UP), {})
            expect({"outcome": "ran"}, self.inbox.take("probe").fields)
            [record] = self.cluster.records(scope)
            self._keys[self.driver, key] = record["key"]
        return {"scope": self.scope, "key": self._keys[self.driver, key]}
