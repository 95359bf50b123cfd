"""The programs of the last release. `use_last_release` of scripts/setup sets the variables."""

import os
import subprocess
import sys
from pathlib import Path

BUILDER = Path(__file__).parents[1] / "releases/released_program.py"


def binary() -> str:
    """The release's `tenure`. Its `tenure-driver` is in the same folder."""
    return os.environ["TENURE_RELEASED_BIN"]


def build(program: str, tree: Path) -> None:
    """Builds a folder such as tests/clients/drivers/go below ``tree``, unless it is there."""
    if not (tree / program).exists():
        subprocess.run([sys.executable, BUILDER, program, tree], check=True)
