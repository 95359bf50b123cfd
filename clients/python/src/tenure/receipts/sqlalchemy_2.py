"""The names that SQLAlchemy exports only from version 2 on. With an older version, importing this
module raises an ImportError that says what to do."""

import sqlalchemy

try:
    from sqlalchemy import Connection, Engine
except ImportError as error:
    raise ImportError(
        f"Tenure needs SQLAlchemy 2 or newer, but {sqlalchemy.__version__} is installed: upgrade "
        "it, or write a tenure.receipts.Adapter"
    ) from error

__all__ = ["Connection", "Engine"]
