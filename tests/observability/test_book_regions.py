"""The manual's examples that lose a region, on simulated regions."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import ROOT
from harness.dev import Dev
from harness.sampling import IS_SHORT

PAGE = (ROOT / "docs/use/testing.md").read_text()
PYTHON_BLOCK = re.compile(r"(?ms)^```python\n(.*?)^```")


def run(command: list[str], folder: Path) -> None:
    folders = [Path(sys.executable).parent, Path(os.environ["TENURE_BIN"]).parent]
    path = ":".join([*map(str, folders), os.environ["PATH"]])
    variables = {"PATH": path, "PYTHONPATH": str(ROOT / "clients/python/src")}
    subprocess.run(command, cwd=folder, env=variables, timeout=300, check=True)


@pytest.mark.costly
def test_the_manuals_test_passes_again_and_again_on_one_cluster(tmp_path: Path) -> None:
    [code] = PYTHON_BLOCK.findall(PAGE)
    with Dev(os.environ["TENURE_BIN"], "--regions=eu,us,ap") as cluster:
        code = code.replace("localhost:7601", cluster.nodes[1]["http"])
        (tmp_path / "test_manual.py").write_text(code)
        for _ in range(1 if IS_SHORT else 3):
            run(["pytest", "--quiet", "test_manual.py"], tmp_path)


@pytest.mark.skipif(IS_SHORT, reason="by design: it takes over a minute")
def test_the_tutorials_service_passes_chaos_across_regions(tmp_path: Path) -> None:
    for code in PYTHON_BLOCK.findall((ROOT / "docs/use/start.md").read_text()):
        (tmp_path / code.split()[1]).write_text(code)
    shutil.copy(ROOT / "clients/python/examples/chaos_load.py", tmp_path)
    [command] = re.findall(r"(?m)^    (tenure chaos .*--regions .*)", PAGE)
    run(command.split(), tmp_path)
