"""The table of receipts as SQLAlchemy sees it."""

from typing import Any

from sqlalchemy import Column, DateTime, Index, LargeBinary, MetaData, Table, Text
from sqlalchemy.dialects.mysql import DATETIME, MEDIUMBLOB, VARBINARY
from sqlalchemy.types import TypeEngine

from tenure._internal.receipts.dialects import INDEX, TABLE


def _or_on_mysql(usual: TypeEngine[Any], mysql: TypeEngine[Any]) -> TypeEngine[Any]:
    return usual.with_variant(mysql, "mysql", "mariadb")


def define(metadata: MetaData, schema: str | None) -> Table:
    name = Text().with_variant(Text(collation="C"), "postgresql")
    written_at = _or_on_mysql(DateTime(timezone=True), DATETIME(fsp=6))
    return Table(
        TABLE,
        metadata,
        Column("scope", _or_on_mysql(name, VARBINARY(512)), primary_key=True),
        Column("key", _or_on_mysql(name, VARBINARY(1020)), primary_key=True),
        Column("step", _or_on_mysql(name, VARBINARY(256)), primary_key=True),
        Column("fingerprint", _or_on_mysql(Text(), VARBINARY(128))),
        Column("attempt", _or_on_mysql(Text(), VARBINARY(32)), nullable=False),
        Column("result", _or_on_mysql(LargeBinary(), MEDIUMBLOB())),
        Column("result_type", _or_on_mysql(Text(), VARBINARY(255))),
        Column("result_attributes", _or_on_mysql(Text(), MEDIUMBLOB())),
        Column("written_at", written_at.with_variant(Text(), "sqlite"), nullable=False),
        Index(INDEX, "written_at"),
        schema=schema,
        mysql_engine="InnoDB",
        mysql_row_format="DYNAMIC",
    )
