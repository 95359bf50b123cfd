"""Runs a command beside two temporary database servers, for tests/databases/run."""

import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from harness.ports import free_port
from harness.processes import Process
from harness.waiting import START_UP, polls

IS_ROOT = os.geteuid() == 0
IS_DURABLE = bool(os.environ.get("TENURE_TEST_DURABLE"))

POSTGRESQL_SETUP = """
CREATE DATABASE tenure
CREATE ROLE serial LOGIN SUPERUSER
ALTER ROLE serial SET default_transaction_isolation = 'serializable'
"""
# init_connect does not apply to a superuser.
MARIADB_SETUP = """
CREATE DATABASE tenure;
CREATE USER tenure@'127.0.0.1', serial@'127.0.0.1';
GRANT ALL ON `tenure%`.* TO tenure@'127.0.0.1', serial@'127.0.0.1';
GRANT PROCESS ON *.* TO tenure@'127.0.0.1';
SET GLOBAL init_connect =
  "SET SESSION tx_isolation = IF(USER() LIKE 'serial@%', 'SERIALIZABLE', @@tx_isolation)";
"""


def prepare(command: list[Any], script: str = "", **options: Any) -> None:
    done = subprocess.run(command, input=script, capture_output=True, text=True, **options)
    if done.returncode:
        sys.exit(f"{command[0]} failed:\n{done.stdout}{done.stderr}")


@contextmanager
def serving(
    command: list[Any], log: Path, ready: str, stop: signal.Signals, **options: Any
) -> Iterator[None]:
    """Runs a server. The block begins when its log says ``ready``."""
    with Process(command, log=log, stop_signal=stop, stdin=subprocess.DEVNULL, **options) as server:
        any(server.has_exited() or ready in log.read_text() for _ in polls(START_UP))
        if ready not in log.read_text():
            sys.exit(f"{command[0]} did not start:\n{log.read_text()}")
        yield


@contextmanager
def postgresql(program: Path, folder: Path) -> Iterator[int]:
    prefix, data = program.resolve().parent.parent, folder / "data"
    options: dict[str, Any] = {"cwd": folder, "env": {**os.environ, "LC_ALL": "C"}}
    if IS_ROOT:
        # PostgreSQL refuses to run as root.
        nobody = pwd.getpwnam("nobody")
        options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        os.chown(folder, nobody.pw_uid, nobody.pw_gid)
    if unpacked := next((one for one in prefix.parents if (one / "commands").is_dir()), None):
        # The user of the server may have no access to the folder that scripts/unpack has made.
        copy = Path(shutil.copytree(unpacked, folder / "programs", symlinks=True))
        prefix = copy / prefix.relative_to(unpacked)
        options["env"]["LD_LIBRARY_PATH"] = ":".join(map(str, copy.glob("**/lib/*-linux-gnu*")))
    initdb, postgres = prefix / "bin/initdb", [prefix / "bin/postgres"]
    prepare([initdb, "--no-sync", "--auth=trust", "-Utenure", "-EUTF8", data], **options)
    prepare([*postgres, "--single", "-F", "-D", data, "postgres"], POSTGRESQL_SETUP, **options)
    port = free_port()
    settings = ["-D", data, "-h", "127.0.0.1", f"--port={port}", "--unix-socket-directories="]
    settings += ["--max-connections=200", "--jit=off", f"--fsync={IS_DURABLE}"]
    with serving(postgres + settings, folder / "log", "ready to accept", signal.SIGQUIT, **options):
        yield port


@contextmanager
def mariadb(program: Path, folder: Path) -> Iterator[int]:
    prefix, data = program.resolve().parent.parent, folder / "data"
    # mariadb-install-db does not find the libraries of a package that is only unpacked.
    tables = next(
        path
        for place in ("", "usr/")
        for path in prefix.glob(f"{place}share/*/*_system_tables.sql")
    )
    data.mkdir()
    server = [program, "--no-defaults", f"--datadir={data}", f"--lc-messages-dir={tables.parent}"]
    server += ["--innodb-log-file-size=16M", "--innodb-use-native-aio=0", f"--tmpdir={folder}"]
    server += ["--character-set-server=utf8mb4", *["--user=root"] * IS_ROOT]
    server += [] if IS_DURABLE else ["--debug-no-sync", "--innodb-flush-log-at-trx-commit=0"]
    prepare([*server, "--bootstrap"], f"CREATE DATABASE mysql;\nUSE mysql;\n{tables.read_text()}")
    (folder / "setup.sql").write_text(MARIADB_SETUP)
    port = free_port()
    server += ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder}/socket"]
    server += ["--skip-name-resolve", f"--init-file={folder}/setup.sql"]
    with serving(server, folder / "log", "ready for connections", signal.SIGKILL):
        yield port


def main(postgres: str, mariadbd: str, *command: str) -> int:
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with ExitStack() as stack:
        for variable, server, program in (
            ("TENURE_TEST_POSTGRESQL_PORT", postgresql, postgres),
            ("TENURE_TEST_MYSQL_PORT", mariadb, mariadbd),
        ):
            if variable not in os.environ:
                # TMPDIR may be closed to other users, or too long for the name of a socket.
                folder = tempfile.TemporaryDirectory(prefix="tenure-sql-", dir="/tmp")
                started = server(Path(program), Path(stack.enter_context(folder)))
                os.environ[variable] = str(stack.enter_context(started))
        return subprocess.call(command)
