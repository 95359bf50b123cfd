"""Tests that the examples in the documentation run, and that the package can be installed."""

import doctest
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import tenure.fingerprints

if TYPE_CHECKING:
    from tenure.testing import Cluster

README = Path(__file__).parent.parent / "README.md"
BLOCKS = re.findall(r"```python\n(.*?)```", README.read_text(), re.DOTALL)


def examples(folder: Path) -> list[str]:
    """Writes each example of the README into a file."""
    assert len(BLOCKS) == 6
    for number, block in enumerate(BLOCKS):
        (folder / f"example_{number}.py").write_text(block)
    return [str(folder / f"example_{number}.py") for number in range(len(BLOCKS))]


def test_each_example_of_the_readme_runs_alone(tenure_cluster: Cluster, tmp_path: Path) -> None:
    *programs, test = examples(tmp_path)
    environment = {**os.environ, "PYTHONPATH": str(README.parent / "src")}
    environment["TENURE_ENDPOINTS"] = tenure_cluster.endpoints[0]
    each = "import runpy, sys\nfor path in sys.argv[1:]: runpy.run_path(path)"
    printed = subprocess.check_output([sys.executable, "-c", each, *programs], env=environment)
    assert (printed.count(b"sending 1"), printed.count(b"part ")) == (1, 3)
    # Twice, because the second test has another cluster.
    pytest = [sys.executable, "-m", "pytest", "-p", "tenure.pytest_plugin", "--keep-duplicates"]
    printed = subprocess.check_output([*pytest, test, test], env=environment, cwd=tmp_path)
    assert b"2 passed" in printed


@pytest.mark.costly
def test_each_example_of_the_readme_is_typed(tmp_path: Path) -> None:
    cache = f"--cache-dir={README.parent / '.mypy_cache' / 'readme'}"
    mypy = [sys.executable, "-m", "mypy", "--strict", cache, *examples(tmp_path)]
    environment = {**os.environ, "MYPYPATH": str(README.parent / "src")}
    subprocess.run(mypy, env=environment, cwd=tmp_path, check=True)


def test_docstrings_are_true() -> None:
    tested = doctest.testmod(tenure.fingerprints)
    assert (tested.failed, tested.attempted) == (0, 2)


@pytest.mark.costly
def test_the_package_installs_alone_and_typed(tmp_path: Path) -> None:
    install = [sys.executable, "-m", "pip", "install", "-q", "--disable-pip-version-check"]
    install += ["--no-index", "--no-deps", "--no-build-isolation", "--target", str(tmp_path)]
    subprocess.run([*install, str(README.parent)], check=True)
    assert (tmp_path / "tenure" / "py.typed").is_file()
    (licence,) = tmp_path.glob("tenure-*.dist-info/licenses/LICENSE")
    assert licence.read_text() == (README.parents[2] / "LICENSE").read_text()
    # -S: no site-packages, so nothing but the standard library.
    run = [sys.executable, "-S", "-c", "import tenure.asgi, tenure.wsgi; print(tenure.__file__)"]
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    printed = subprocess.run(run, env=environment, check=True, capture_output=True, text=True)
    assert printed.stdout.strip() == str(tmp_path / "tenure" / "__init__.py")
