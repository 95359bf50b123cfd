"""Follows what a handler has left uncommitted in a session of its request's transaction."""

from sqlalchemy import event
from sqlalchemy.orm import ORMExecuteState, Session, SessionTransaction

from tenure._internal.receipts.statements import is_write
from tenure.errors import ReceiptError


def writes(state: ORMExecuteState) -> bool:
    return state.statement.is_dml or is_write(getattr(state.statement, "text", ""))


class Uncommitted:
    """The sessions of a request share one connection. So the rollback of one session's savepoint
    would also undo what another session has committed since that savepoint began."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._has_savepoint = self._has_written = self._encloses_commit = False
        for name in ("after_begin", "after_flush", "do_orm_execute", "after_transaction_end"):
            event.listen(session, name, getattr(self, name))

    def protect_commits(self) -> None:
        """After this call, a rollback or a close of the session undoes only its own writes."""
        if not self._encloses_commit:
            return
        if self._has_written:
            raise ReceiptError(
                "a session has uncommitted writes, which cannot be rolled back without the commit "
                "of another session: use one session in this request"
            )
        self._session.expunge_all()
        self._session.commit()

    def note_commit(self, session: Session) -> None:
        self._encloses_commit |= self._has_savepoint and session is not self._session

    def after_begin(self, *_: object) -> None:
        self._has_savepoint = True

    def after_flush(self, *_: object) -> None:
        self._has_written = True

    def do_orm_execute(self, state: ORMExecuteState) -> None:
        self._has_written |= writes(state)

    def after_transaction_end(self, _: Session, ended: SessionTransaction) -> None:
        if ended.parent is None:
            self._has_savepoint = self._has_written = self._encloses_commit = False
