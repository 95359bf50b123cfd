"""Runs the oracle's steps in a SQLAlchemy session."""

import os
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

from oracle_steps import DIALECT, Handler, Interpreter, Rollback, Step
from sqlalchemy import create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

DRIVER = {"postgresql": "postgresql+psycopg", "mysql": "mysql+pymysql"}[DIALECT]
URL = f"{DRIVER}://tenure@127.0.0.1:{os.environ['DATABASE_PORT']}/{os.environ['DATABASE']}"
second_engine = create_engine(URL)


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "entries"
    id: Mapped[str] = mapped_column(primary_key=True, default=lambda: str(uuid.uuid4()))
    trial: Mapped[str]
    name: Mapped[str]


class InSession(Interpreter):
    """The outermost transaction ends with the session's commit or rollback, which also ends the
    bare writes before it. An inner transaction is a savepoint."""

    def __init__(self, handler: Handler, session: Session, *, is_nested: bool = False) -> None:
        super().__init__(handler)
        self._session, self._is_nested = session, is_nested

    def execute(self, statement: str) -> None:
        self._session.execute(text(statement))

    def execute_outside(self, statement: str) -> None:
        with second_engine.begin() as connection:
            connection.execute(text(statement))

    def balance(self) -> int:
        return int(self._session.scalar(text(self.handler.read)))

    def write(self, step: Step) -> None:
        if step["op"] == "add":
            self._session.add(Entry(trial=self.handler.trial, name=step["name"]))
        else:
            super().write(step)

    @contextmanager
    def transaction(self, isolation: str) -> Iterator[None]:
        if self._is_nested:
            with self._session.begin_nested():
                yield
            return
        if isolation:
            self._session.commit()
            self._session.connection(execution_options={"isolation_level": isolation.upper()})
        self._is_nested = True
        try:
            yield
            self._session.commit()
        except Rollback:
            self._session.rollback()
        finally:
            self._is_nested = False
