"""Reports changes to the attributes of SQLAlchemy entities, for which a session has no event."""

import weakref
from collections.abc import Callable
from typing import Any

from sqlalchemy import event, inspect
from sqlalchemy.orm import InstanceState, InstrumentedAttribute, Session


class Assignments:
    """Calls back with an entity's session and state, before the change is pending there."""

    def __init__(self, callback: Callable[[Session, InstanceState[Any]], None]) -> None:
        self._callback = callback
        self._classes: weakref.WeakSet[type] = weakref.WeakSet()

    def follow(self, kind: type) -> None:
        """SQLAlchemy cannot list all mapped classes, so each is followed from its first entity."""
        if kind in self._classes:
            return
        self._classes.add(kind)
        mapper: Any = inspect(kind)
        for attribute in mapper.all_orm_descriptors:
            if isinstance(attribute, InstrumentedAttribute):
                for name in ("set", "append", "remove", "modified"):
                    event.listen(attribute, name, self._on_change, raw=True)

    def _on_change(self, state: InstanceState[object], *_: object) -> None:
        if (session := state.session) is not None:
            self._callback(session, state)
