"""The SQL databases, which only some tests here need."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

PORTS = ("TENURE_TEST_POSTGRESQL_PORT", "TENURE_TEST_MYSQL_PORT")


@pytest.fixture(scope="session")
def databases() -> Iterator[None]:
    """Sets the variables of tests/databases/run. Its servers end when `cat` loses its input."""
    run = Path(__file__).parents[1] / "databases/run"
    command = [str(run), "sh", "-c", f"printenv {' '.join(PORTS)} && cat"]
    servers = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with servers, pytest.MonkeyPatch.context() as patch:
        assert servers.stdout is not None
        for variable in PORTS:
            port = servers.stdout.readline().strip()
            assert port.isdigit(), "the databases did not start"
            patch.setenv(variable, port)
        yield
