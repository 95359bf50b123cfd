"""The isolation level of a receipt's transaction."""

from typing import Any

from tenure._internal.receipts.database import Database
from tenure._internal.receipts.dialects import POSTGRESQL, SQLITE
from tenure._internal.receipts.levels import is_higher
from tenure.errors import InvalidArgument


async def set_level(database: Database, tx: Any, level: str) -> None:
    """Sets the level of a new transaction, or checks that of an open one."""
    # SQLite is always serializable.
    if database.dialect is SQLITE or not database.adapter._takes_isolation(level):
        return
    if not (database.is_joined or database.is_savepoint):
        await database.execute(tx, f"SET TRANSACTION ISOLATION LEVEL {level}", "")
        return
    # MySQL does not report the level of the open transaction.
    if database.dialect is POSTGRESQL:
        row, _ = await database.execute(tx, "SELECT current_setting('transaction_isolation')", "")
        if row is not None and not is_higher(level, str(row[0])):
            return
    advice = "set it where that transaction begins"
    raise InvalidArgument(f"cannot be changed in an open transaction: {advice}", "isolation")
