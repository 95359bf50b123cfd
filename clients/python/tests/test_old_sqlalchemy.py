"""SQLAlchemy 1.4 is refused with an error that names the required version."""

import importlib
import sys

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from tenure import receipts
from tenure._internal.receipts import drivers

NEEDS_2 = r"needs SQLAlchemy 2 or newer, but 1\.4\.54 is installed"


@pytest.fixture(autouse=True)
def _version_1_4(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlalchemy, "__version__", "1.4.54")
    monkeypatch.delattr(sqlalchemy, "Connection")
    for name in (
        "fastapi",
        "receipts.on_sqlalchemy",
        "receipts.on_threads",
        "receipts.sqlalchemy_2",
    ):
        monkeypatch.delitem(sys.modules, f"tenure.{name}", raising=False)
    monkeypatch.setattr(drivers, "_adapter", drivers._adapter.__wrapped__)


def test_importing_the_fastapi_module_names_the_version() -> None:
    with pytest.raises(ImportError, match=NEEDS_2):
        importlib.import_module("tenure.fastapi")


def test_a_receipt_through_a_session_names_the_version() -> None:
    with pytest.raises(ImportError, match=NEEDS_2):
        receipts.transaction(Session(), "s", "k", lambda _: None)
