"""Today's libraries replay each receipt that a release's libraries wrote, in either language."""

import os
from pathlib import Path

import pytest

from checkouts import HERE, ROOT
from languages import typescript
from nodes import Nodes
from stored_receipts import CENTS, DIALECTS, LANGUAGES, Database, Programs

RELEASES = sorted({dump.parent.name for dump in HERE.glob("*/receipts-*.sql")})


def results(writer: str, reader: str) -> dict[str, object]:
    # Only Python stores the types beside the JSON, and restores them.
    has_types = writer == reader == "python"
    return {
        "object": {"by": writer, "text": "paid ✓"},
        "nothing": None,
        "step": writer,
        "typed": ["Decimal('9.90')", r"b'\x00\xff'"] if has_types else ["9.90", "AP8="],
        "alone-é": [writer, 1],
    }


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    typescript.build()
    folder = tmp_path_factory.mktemp("programs")
    return Programs(ROOT / "clients/python/src", typescript.PACKAGE, folder)


def test_the_last_release_has_receipts() -> None:
    assert os.environ["TENURE_RELEASE"] in RELEASES


@pytest.mark.usefixtures("databases")
@pytest.mark.parametrize("reader", LANGUAGES)
@pytest.mark.parametrize("dialect", DIALECTS)
@pytest.mark.parametrize("release", RELEASES)
def test_each_receipt_is_replayed(
    programs: Programs, release: str, dialect: str, reader: str, tmp_path: Path
) -> None:
    # The cluster is new, so each result and each fingerprint can only come from the table.
    with Database(dialect) as database, Nodes(os.environ["TENURE_BIN"], tmp_path, 1) as nodes:
        nodes.start("--bootstrap")
        database.load((HERE / release / f"receipts-{dialect}.sql").read_text())
        rows = database.dump_rows()
        for writer in LANGUAGES:
            refused = programs.run(reader, nodes, database, writer, CENTS + 1)
            assert set(refused.values()) == {"mismatch"}
            assert programs.run(reader, nodes, database, writer, CENTS) == results(writer, reader)
        assert database.run("SELECT * FROM effects") == []
        assert database.dump_rows() == rows
