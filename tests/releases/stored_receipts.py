"""Lets a release's libraries write a receipt table: stored_receipts.py RELEASE BINARY FOLDER.

It runs under tests/databases/run, and saves an SQL dump for each database.
"""

import json
import os
import secrets
import shutil
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import psycopg
import pymysql

from checkouts import HERE, output, source_of
from languages import typescript
from nodes import Nodes

DIALECTS = ("postgresql", "mysql")
LANGUAGES = ("python", "typescript")
CENTS = 990


class Database(ExitStack):
    """A new database. Each body that runs adds a row to its table ``effects``."""

    def __init__(self, dialect: str) -> None:
        super().__init__()
        self.dialect, self.port = dialect, os.environ[f"TENURE_TEST_{dialect.upper()}_PORT"]
        self.name = f"tenure_{secrets.token_hex(4)}"
        self._use("tenure")
        self.run(f"CREATE DATABASE {self.name}")
        self._use(self.name)
        self.run("CREATE TABLE effects (language text)")

    def _use(self, name: str) -> None:
        options: dict[str, Any] = {"host": "127.0.0.1", "port": int(self.port), "user": "tenure"}
        options |= {"autocommit": True, "database" if self.dialect == "mysql" else "dbname": name}
        connect: Any = pymysql.connect if self.dialect == "mysql" else psycopg.connect
        self._connection = self.enter_context(closing(connect(**options)))

    def run(self, statement: str) -> list[tuple[Any, ...]]:
        with self._connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []

    def load(self, script: str) -> None:
        for statement in filter(str.strip, script.split(";\n")):
            self.run(statement)

    def _literal(self, value: object) -> str:
        if value is None:
            return "NULL"
        if isinstance(value, bytes):
            return f"X'{value.hex()}'" if self.dialect == "mysql" else f"'\\x{value.hex()}'"
        return "'" + str(value).replace("'", "''") + "'"

    def dump_rows(self) -> str:
        """Unlike pg_dump and mariadb-dump, this needs no client program to write or to load."""
        rows = self.run("SELECT * FROM tenure_receipts ORDER BY 1, 2, 3")
        values = (", ".join(map(self._literal, row)) for row in rows)
        return "".join(f"INSERT INTO tenure_receipts VALUES ({row});\n" for row in values)


class Programs:
    """The programs of the folder ``receipts``, with the libraries of one version."""

    def __init__(self, python_source: Path, package: Path, folder: Path) -> None:
        self._python_source = str(python_source)
        # Node.js looks for a linked package's optional dependencies beside the link's target.
        shutil.copytree(package / "dist", folder / "package/dist")
        shutil.copy(package / "package.json", folder / "package")
        typescript.install_into(folder, folder / "package")
        self._commands: dict[str, list[str | Path]] = {
            "python": [sys.executable, HERE / "receipts/program.py"],
            "typescript": ["node", shutil.copy(HERE / "receipts/program.mjs", folder)],
        }

    def run(self, language: str, nodes: Nodes, database: Database, writer: str, cents: int) -> Any:
        """Makes the calls with the keys of ``writer``, and returns the result of each kind."""
        arguments = [database.dialect, database.port, database.name, writer, str(cents)]
        variables = {"PYTHONPATH": self._python_source, "TENURE_ENDPOINTS": nodes.addresses[1][0]}
        return json.loads(output(*self._commands[language], *arguments, cwd=HERE, **variables))


def main(release: str, binary: str, target: Path) -> None:
    source = source_of(release)
    manual = (source / "docs/use/receipts.md").read_text()
    with tempfile.TemporaryDirectory() as work:
        programs = Programs(source / "clients/python/src", typescript.built(release), Path(work))
        for dialect in DIALECTS:
            schema = manual.partition(f"```sql\n-- {dialect}\n")[2].partition("```")[0]
            with Database(dialect) as database, Nodes(binary, Path(work, dialect), 1) as nodes:
                nodes.start("--bootstrap")
                database.load(schema)
                for language in LANGUAGES:
                    programs.run(language, nodes, database, language, CENTS)
                (target / f"receipts-{dialect}.sql").write_text(schema + database.dump_rows())


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
