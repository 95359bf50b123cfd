"""Skips are reported, and no test skips itself in a way that nothing reports."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
SUITE = """
import pytest
def test_passes(): pass
@pytest.mark.skipif(True, reason="no\\ndisk")
def test_marked(): pass
def test_other_client(): pytest.skip("by design: it does not apply")
"""
SUREFIRE = """
<testsuite>
  <testcase classname="T" name="passes"/>
  <testcase classname="T" name="disabled"><skipped message="not Linux"/></testcase>
  <testcase classname="T" name="assumes"><skipped>no disk
    at T.assumes</skipped></testcase>
</testsuite>
"""


def reported(folder: Path, *arguments: str) -> list[str]:
    environment = {**os.environ, "TENURE_TEST_SKIPS": str(folder / "skips")}
    subprocess.run([sys.executable, "-B", *arguments], cwd=folder, env=environment, check=True)
    return sorted((folder / "skips").read_text().splitlines())


def grep(*arguments: str) -> list[str]:
    command = ["git", "grep", "--extended-regexp", *arguments]
    found = subprocess.run(command, cwd=HERE.parents[1], capture_output=True, check=False)
    assert found.returncode in (0, 1), found.stderr
    return found.stdout.decode().splitlines()


@pytest.mark.parametrize("workers", [0, 2])
def test_pytest_reports_each_skip_once(tmp_path: Path, workers: int) -> None:
    (tmp_path / "test_a.py").write_text(SUITE)
    (tmp_path / "test_b.py").write_text("import pytest\npytest.importorskip('b', reason='no b')")
    assert reported(tmp_path, "-m", "pytest", "--rootdir=.", f"--numprocesses={workers}") == [
        f"{tmp_path.name}/test_a.py::test_marked: no disk",
        f"{tmp_path.name}/test_b.py: no b",
    ]


def test_junit_skips_are_reported(tmp_path: Path) -> None:
    reports = tmp_path / "module/target/surefire-reports"
    reports.mkdir(parents=True)
    (reports / "TEST-T.xml").write_text(SUREFIRE)
    expected = ["T.assumes: no disk", "T.disabled: not Linux"]
    assert reported(tmp_path, str(HERE / "surefire.py"), ".") == expected


def test_go_and_typescript_tests_never_skip() -> None:
    """Nothing reads their runners' results, so they must fail if a prerequisite is missing."""
    assert not grep(r"\.Skip(f|Now)?\(", "*_test.go")
    assert not grep(r"\.(skip|todo)\(|\b(skip|todo): [^0-9]", "clients/typescript/tests")


def test_a_rust_file_whose_tests_return_early_reports_skips() -> None:
    early = r"#\[(tokio::)?test.*\n(?:.+\n)?( *)(async )?fn .*\n(\2 .*\n|\n)*?\2 .*\breturn( }|;)"
    files = grep("--files-without-match", "report_skip", "*.rs")
    silent = {file for file in files if re.search(early, (HERE.parents[1] / file).read_text())}
    assert not silent
