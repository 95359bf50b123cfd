"""Lists the changes that are pending in a SQLAlchemy session, without a flush."""

from collections.abc import Hashable

from sqlalchemy import inspect
from sqlalchemy.orm import InstanceState, Session


def pending_changes(session: Session) -> dict[Hashable, object]:
    """Each key stands for one change. Values are compared by identity, because ``==`` builds SQL
    for some. The dictionary holds the objects, so that their IDs stay unique."""
    changes: dict[Hashable, object] = {(id(it), "deleted"): it for it in session.deleted}
    added = session.new
    changes.update(((id(it), "added"), it) for it in added)
    for entity in (*added, *filter(session.is_modified, session.dirty)):
        state: InstanceState[object] = inspect(entity, raiseerr=True)
        for name in set(state.attrs.keys()) - state.unmodified:
            value = state.dict.get(name)
            parts = _parts(value)
            changes[(id(entity), name, id(value), *map(id, parts))] = entity, value, parts
    return changes


def _parts(value: object) -> tuple[object, ...]:
    """A collection can change in place."""
    if isinstance(value, dict):
        return (*value, *value.values())
    return tuple(value) if isinstance(value, (list, set)) else ()
