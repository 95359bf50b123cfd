"""The import rules of pyproject.toml notice a wrong import in a copy of the package."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import PACKAGE

UPWARD = "Imports point down"


@pytest.mark.parametrize(
    ("file", "planted", "rule"),
    [
        ("_internal/call/dns.py", "import tenure._internal.lease.exits", UPWARD),
        ("_internal/lease/exits.py", "if TYPE_CHECKING: import tenure.once", UPWARD),
        ("errors.py", "def late(): import tenure._internal.call.http1", UPWARD),
        ("_internal/call/route.py", "if TYPE_CHECKING: import tenure.cluster", "No circles"),
        ("new.py", "", UPWARD),
        ("_internal/new.py", "", "Each private module has a layer"),
    ],
)
def test_a_planted_line_breaks_a_rule(tmp_path: Path, file: str, planted: str, rule: str) -> None:
    shutil.copytree(PACKAGE / "src/tenure", tmp_path / "tenure")
    with (tmp_path / "tenure" / file).open("a") as source:
        print(planted, file=source)
    linter = Path(sys.executable).with_name("lint-imports")
    ended = subprocess.run(
        [linter, "--no-cache", PACKAGE / "pyproject.toml"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(PACKAGE / "tests")},
        capture_output=True,
        text=True,
    )
    assert ended.returncode == 1
    assert f"{rule} BROKEN" in ended.stdout
