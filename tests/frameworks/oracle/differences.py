"""What a key may change with whole-request receipts. Each entry stands in the manual."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass

from oracle.handlers import SERIALIZABLE, Handler, walk
from oracle.setups import Setup
from oracle.stage import Seen


@dataclass(frozen=True)
class Case:
    setup: Setup
    handler: Handler
    unkeyed: Seen

    def writes(self) -> set[str]:
        """The rows that the handler writes through the receipt's database."""
        return set[str]().union(*(self.handler.names(op) for op in ("write", "add", "edit")))


@dataclass(frozen=True)
class Refusal:
    """The keyed request gets 500, and commits nothing."""

    name: str
    reason: str
    is_allowed: Callable[[Case], bool]
    is_required: Callable[[Case], bool]


@dataclass(frozen=True)
class Exemption:
    """Some rows of the keyed request are not compared."""

    name: str
    reason: str
    rows: Callable[[Case], set[str]]


def _commits(case: Case) -> bool:
    return bool(case.writes() & case.unkeyed.rows.keys())


def _is_rejected_in_request_transaction(case: Case) -> bool:
    return case.setup.exposes_transaction and 400 <= case.unkeyed.status < 500


def _commits_after_bare_write(case: Case) -> bool:
    bare = case.handler.names("write", outside=("transaction",))
    committed = [
        step.name
        for step in walk(case.handler.steps)
        if step.op == "write" and step.name in case.unkeyed.rows
    ]
    return any(one in bare and later not in bare for one, later in itertools.pairwise(committed))


REFUSALS = (
    Refusal(
        "asks for a higher isolation level",
        "The level of an open transaction cannot be raised.",
        is_allowed=lambda case: case.handler.asks_for(SERIALIZABLE),
        is_required=lambda case: case.handler.asks_for(SERIALIZABLE),
    ),
    Refusal(
        "throws, and an exception handler responds with a success",
        "Half of the handler's work would be stored as a success, and replayed.",
        is_allowed=lambda case: case.handler.ending == "handled" and bool(case.writes()),
        is_required=lambda case: case.handler.ending == "handled" and _commits(case),
    ),
    Refusal(
        "writes, and responds with 307 or 308",
        "The redirect is not stored, so the write can neither commit nor silently vanish.",
        is_allowed=lambda case: case.handler.ending == "307" and bool(case.writes()),
        is_required=lambda case: case.handler.ending == "307" and _commits(case),
    ),
    Refusal(
        "writes directly through the request's transaction, commits a later write, and responds"
        " with a 4xx",
        "A savepoint cannot undo the first write and keep the second.",
        is_allowed=lambda case: (
            _is_rejected_in_request_transaction(case) and _commits_after_bare_write(case)
        ),
        is_required=lambda _: False,
    ),
    Refusal(
        "saves a JPA entity in a lock's block, but has loaded it before the lock, on MySQL",
        "The load has fixed the request's snapshot, so the previous holder's writes are invisible.",
        is_allowed=lambda case: case.handler.may_save_stale_entity(case.setup),
        is_required=lambda _: False,
    ),
)

BARE_WRITE = Exemption(
    "writes directly through the request's transaction, and responds with a 4xx",
    "That object does not exist without a key, and the handler has committed nothing.",
    lambda case: (
        case.handler.names("write", outside=("transaction",))
        if _is_rejected_in_request_transaction(case)
        else set()
    ),
)
UNSEEN_TRANSACTION = Exemption(
    "writes in a transaction that the client cannot see",
    "It commits by itself, so the request's rollback leaves it, and a retry repeats it.",
    lambda case: case.handler.names("outside"),
)
EXEMPTIONS = (BARE_WRITE, UNSEEN_TRANSACTION)
