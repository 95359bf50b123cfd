"""Keeps a lock's block from using the values that a SQLAlchemy session loaded before the lock.

A query does not update an entity that the session already has. So the entities are reloaded when
the lock is granted. Expiring them instead would break reads in a task and after the session has
closed. Where a reload is not possible, a write is first compared with its row.

The reload takes one query per class, and pending changes stay. A session is not reloaded if it has
more than 100 loaded entities, streams a result, or belongs to another thread or task, or between
its transactions if it runs ``SET``. A plain JSON value is not reloaded either.
"""

import contextlib
import itertools
import weakref
from collections import defaultdict
from collections.abc import Collection
from typing import Any

from sqlalchemy import DateTime, Numeric, Uuid, and_, cast, literal, or_, select
from sqlalchemy.orm import InstanceState, Mapper, Session
from sqlalchemy.orm.attributes import instance_state
from sqlalchemy.sql import ClauseElement
from sqlalchemy.types import TypeEngine

from tenure._internal.receipts.open_transaction import is_own_statement, running, tick
from tenure.errors import StaleSnapshot
from tenure.receipts.sqlalchemy_2 import Connection

RELOAD_MAX = 100
"""A job that locks each of many loaded entities in turn must not reload them all every time."""

_State = InstanceState[Any]
_read_at: weakref.WeakKeyDictionary[_State, int] = weakref.WeakKeyDictionary()
"""When each entity was last known to be current. It is only noted under a lock."""
_unchecked: weakref.WeakKeyDictionary[_State, None] = weakref.WeakKeyDictionary()
"""The entities that a block has changed, although they are older than its lock."""


def _locked_at() -> int:
    return max((it.locked_at for it in running.get() if it.is_running), default=0)


def note_load(state: _State, _: object = None, names: Collection[str] | None = None) -> None:
    """``names`` are the attributes of a partial load."""
    if not (running.get() and _locked_at()):
        return
    columns = (it.key for it in state.mapper.column_attrs if it.key in state.dict)
    if names is None or all(it in names for it in columns):
        _read_at[state] = tick()


def note_change(state: _State) -> None:
    if running.get() and state.has_identity and _read_at.get(state, 0) < _locked_at():
        _unchecked[state] = None


def reload(session: Session, locked_at: int) -> None:
    """Updates the loaded columns that have no pending change. It neither flushes, nor leaves a new
    transaction open."""
    if not session.is_active:
        return
    loaded = (it for it in map(instance_state, session.identity_map.values()) if not it.expired)
    states = list(itertools.islice(loaded, RELOAD_MAX + 1))
    if len(states) > RELOAD_MAX:
        return
    by_mapper: dict[Mapper[Any], list[_State]] = defaultdict(list)
    for state in states:
        if _read_at.get(state, 0) < locked_at and _is_covered(state):
            by_mapper[state.mapper].append(state)
    if not by_mapper:
        return
    has_begun = session.in_transaction()
    with session.no_autoflush, contextlib.nullcontext() if has_begun else session.begin():
        for mapper, group in by_mapper.items():
            connection = session.connection(bind_arguments={"mapper": mapper})
            may_have_read = has_begun or connection.in_nested_transaction()
            if not (may_have_read and _has_fixed_snapshot(connection)):
                _reload_group(session, connection, group)


def _is_covered(state: _State) -> bool:
    """SQLAlchemy checks a version counter itself, and a reload would hide the conflict. A token
    names a shard, which a connection does not know."""
    return state.mapper.version_id_col is None and state.identity_token is None


def _has_fixed_snapshot(connection: Connection) -> bool:
    """At this level, PostgreSQL itself refuses to overwrite a newer row."""
    return _is_mysql(connection) and connection.get_isolation_level() == "REPEATABLE READ"


def _is_mysql(connection: Connection) -> bool:
    return connection.dialect.name in ("mysql", "mariadb")


def _reload_group(session: Session, connection: Connection, states: list[_State]) -> None:
    columns = states[0].mapper.column_attrs
    # The value of an SQL expression may depend on the options of its query.
    stored = {it.key for it in columns if getattr(it.columns[0], "table", None) is not None}
    loaded = {it: stored & it.unmodified & it.dict.keys() for it in states}
    rows = _rows(connection, states, set().union(*loaded.values()))
    for state, names in loaded.items():
        if (entity := state.obj()) is None:
            continue
        # The application may have given the key another type, such as a string for a UUID.
        if (row := rows.get(state.identity) or _row(connection, state, names)) is None:
            if not state.modified and entity not in session.deleted:
                _expire_deleted(session, state)
            continue
        outdated = _outdated(connection, state, {it: state.dict[it] for it in names}, row)
        # The difference may be the application's own change inside an untracked JSON value.
        replaceable = [it for it in outdated if type(state.dict[it]) not in (dict, list)]
        if replaceable:
            # Unlike an assignment, this runs the listeners that mutable and composite types need.
            session.refresh(entity, replaceable)
        if replaceable == outdated:
            _read_at[state] = tick()


def _expire_deleted(session: Session, state: _State) -> None:
    """``get`` then returns None. An expiry cascades, and must not discard a pending change."""
    related = state.mapper.cascade_iterator("refresh-expire", state)
    if not any(it.modified or it.pending for _, _, it, _ in related):
        session.expire(state.obj())


def _rows(
    connection: Connection, states: list[_State], names: Collection[str], *, locks: bool = False
) -> dict[Any, dict[str, Any]]:
    """The current values of entities of one class, by primary key."""
    mapper, names = states[0].mapper, list(names)
    key = [getattr(mapper.class_, mapper.get_property_by_column(c).key) for c in mapper.primary_key]
    matches = (and_(*(a == b for a, b in zip(key, it.identity or ()))) for it in states)
    query = select(*key, *(getattr(mapper.class_, it) for it in names)).where(or_(*matches))
    rows = connection.execute(query.with_for_update() if locks else query)
    return {tuple(it[: len(key)]): dict(zip(names, it[len(key) :])) for it in rows}


def _row(
    connection: Connection, state: _State, names: Collection[str], *, locks: bool = False
) -> dict[str, Any] | None:
    return next(iter(_rows(connection, [state], names, locks=locks).values()), None)


def _outdated(
    connection: Connection, state: _State, known: dict[str, Any], row: dict[str, Any]
) -> list[str]:
    columns = state.mapper.columns
    return [it for it in known if _differ(connection, columns[it].type, known[it], row[it])]


def _differ(connection: Connection, kind: TypeEngine[Any], known: object, current: object) -> bool:
    if kind.compare_values(known, current) is True:
        return False
    if connection.dialect.name == "sqlite" or not isinstance(kind, (DateTime, Numeric, Uuid)):
        return True
    # The session may have written the value itself, and the database has rounded or converted it.
    return bool(connection.scalar(select(cast(literal(known, kind), kind))) != current)


def check_changes(session: Session) -> None:
    """Raises before a flush that would overwrite a value that the block has not seen."""
    for state in map(instance_state, session.dirty) if _unchecked else ():
        if state in _unchecked:
            if _is_covered(state) and (replaced := _replaced_values(state)):
                _check(session, state, replaced)
            del _unchecked[state]
            _read_at[state] = tick()


def _replaced_values(state: _State) -> dict[str, object]:
    """An SQL expression, such as ``Account.balance + 1``, uses the current value."""
    histories = ((it.key, state.attrs[it.key].history) for it in state.mapper.column_attrs)
    return {
        name: history.deleted[0]
        for name, history in histories
        if history.deleted and not any(isinstance(it, ClauseElement) for it in history.added)
    }


def _check(session: Session, state: _State, replaced: dict[str, object]) -> None:
    connection = session.connection(bind_arguments={"mapper": state.mapper})
    token = is_own_statement.set(True)
    try:
        # On MySQL, only a locking read sees past the transaction's snapshot.
        row = _row(connection, state, replaced, locks=_is_mysql(connection))
        outdated = [] if row is None else _outdated(connection, state, replaced, row)
    finally:
        is_own_statement.reset(token)
    if outdated:
        raise StaleSnapshot(f"{state.class_.__name__}.{outdated[0]}")
