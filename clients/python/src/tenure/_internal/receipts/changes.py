"""Finds the entities that an action has changed in a SQLAlchemy session, without a flush.

The session is compared before and after each action. An attribute's history is slow to compute, so
an entity keeps its last snapshot for as long as its attributes hold the same objects.
"""

from __future__ import annotations

from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from operator import is_
from typing import Callable
from uuid import UUID

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState, Session

MAX_COMPARED = 100
"""With more unflushed entities, each joined action is assumed to have changed one. Comparing them
all would make ``once_many`` quadratic."""

Entities = dict[int, object]
"""Entities by their IDs. The dictionary holds them, so that the IDs stay unique."""


_IMMUTABLE = (str, bytes, int, float, type(None), Decimal, date, time, timedelta, UUID, Enum)


class _Snapshot:
    """The unflushed changes of one entity."""

    __slots__ = ("changes", "entity", "is_current", "role")

    def __init__(self, entity: object, role: str) -> None:
        state: InstanceState[object] = inspect(entity, raiseerr=True)
        self.entity, self.role = entity, role
        self.changes: dict[tuple[str, int], object] = {} if role == "dirty" else {(role, 0): None}
        """What has changed, and the ID of a value. Values are compared by identity, because ``==``
        builds SQL for some."""
        # Some mapped attributes have no history, such as a discriminator that is an expression.
        modified = set(state.attrs.keys()) - state.unmodified
        for key in modified:
            history = state.attrs[key].history
            for sign, values in (("+", history.added), ("-", history.deleted)):
                self.changes.update({(sign + key, id(value)): value for value in values})
        self.is_current = self._test_for_no_change(state, modified)

    def _test_for_no_change(
        self, state: InstanceState[object], modified: set[str]
    ) -> Callable[[], bool]:
        """Returns a cheap test that the entity's history is still the same."""
        relationships, assigned = state.mapper.relationships, {key for key, _ in self.changes}

        def can_change_in_place(key: str) -> bool:
            if key in relationships and relationships[key].uselist:
                return True
            # A value that equals the stored one has no history, until it is changed in place.
            return "+" + key not in assigned and not isinstance(state.dict.get(key), _IMMUTABLE)

        if any(map(can_change_in_place, modified)):
            return lambda: False
        live, unmodified = state.dict.values(), state.unmodified
        values = tuple(live)

        def has_same_values() -> bool:
            return len(live) == len(values) and all(map(is_, live, values))

        if state.pending:
            return has_same_values
        # `flag_modified`, or a first change in place, leaves the attribute's value.
        return lambda: has_same_values() and state.unmodified == unmodified


Snapshots = dict[int, _Snapshot]


def take_snapshots(session: Session, last: Snapshots) -> Snapshots | None:
    """None if the session has too many unflushed entities."""
    roles = {"new": session.new, "dirty": session.dirty, "deleted": session.deleted}
    if sum(map(len, roles.values())) > MAX_COMPARED:
        return None
    taken = {}
    for role, entities in roles.items():
        for entity in entities:
            key = id(entity)
            known = last.get(key)
            if known is None or known.role != role or not known.is_current():
                known = _Snapshot(entity, role)
            taken[key] = known
    return taken


def changed_between(earlier: Snapshots, later: Snapshots) -> Entities:
    """The entities that have a change in ``later`` which they did not have in ``earlier``."""
    return {
        key: now.entity
        for key, now in later.items()
        if (before := earlier.get(key)) is not now
        and now.changes.keys() - (before.changes if before else ())
    }


def unflushed_ids(session: Session) -> set[int]:
    return set(map(id, [*session.new, *session.dirty, *session.deleted]))
