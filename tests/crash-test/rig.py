"""Runs `tenure crash-test`, and checks that it leaves no process behind."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TENURE = os.environ["TENURE_BIN"]
SERVICES = Path(__file__).parent / "services"
EXIT_CODES = {"valid": 0, "invalid": 1, "not tested": 2}

URL = ["--url", "http://127.0.0.1:{port}/orders"]
REQUEST = [*URL, "--data", '{"order": "{key}"}']
VIA = ["--via", "DATABASE_URL"]
OWN = ["--own-lock", "0"]
SKIP = ["--recovery", "skip"]
API = ["--api", "STRIPE_URL"]
SEND = ["--send", "redis-cli -p $REDIS_PORT xadd orders '*' order {key}"]
MESSAGE = [*SEND, "--pending", "redis-cli -p $REDIS_PORT xlen orders"]
# A process that only keeps a connection to the database open.
CONNECTED = [
    sys.executable,
    "-c",
    "import os, psycopg, signal; db = psycopg.connect(os.environ['DATABASE_URL']); signal.pause()",
]


def count(table: str) -> list[str]:
    query = f"select count(*) from {table} where id = '{{key}}'"
    return ["--count", f'psql -XAt "$DATABASE_URL" -c "{query}"']


ORDERS, ITEMS = count("orders"), count("items")


def shop(*arguments: str) -> list[str]:
    return [sys.executable, str(SERVICES / "shop.py"), *arguments]


def worker(*arguments: str) -> list[str]:
    return [sys.executable, str(SERVICES / "worker.py"), *arguments]


def service(program: str, *arguments: str) -> list[str]:
    return [sys.executable, str(SERVICES / f"{program}.py"), *arguments]


def together(*commands: Sequence[str]) -> list[str]:
    """A script that starts all commands, and becomes the last one."""
    *others, last = map(shlex.join, commands)
    return ["sh", "-c", " & ".join([*others, f"exec {last}"])]


def names(summary: Any) -> list[str]:
    return [trial["name"] for trial in summary["trials"]]


def finding(summary: Any) -> Any:
    """The first finding of the only trial. Checks that its page exists."""
    (trial,) = summary["trials"]
    file, _, anchor = trial["findings"][0]["page"].partition("#")
    headings = re.findall(r"(?m)^#+ (.*)", (SERVICES.parents[2] / file).read_text())
    assert not anchor or anchor in [heading.lower().replace(" ", "-") for heading in headings]
    return trial["findings"][0]


def is_listed(summary: Any, *words: str) -> bool:
    """Whether one line of what is not covered has all these words."""
    return any(all(word in gap for word in words) for gap in summary["not_covered"])


@dataclass
class CrashTest:
    folder: Path
    variables: dict[str, str]
    tenure: Sequence[str] = (TENURE,)
    time_limit: float = 400

    def start(self, flags: Sequence[str], service: Sequence[str]) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*self.tenure, "crash-test", *flags, "--", *service],
            cwd=self.folder,
            env={**os.environ, **self.variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def finish(self, process: subprocess.Popen[str], verdict: str) -> str:
        """Returns the standard output."""
        try:
            output, errors = process.communicate(timeout=self.time_limit)
        finally:
            process.kill()
        assert process.returncode == EXIT_CODES[verdict], errors or output
        assert not self.processes()
        return output

    def expect(self, verdict: str, flags: Sequence[str], service: Sequence[str]) -> Any:
        """Returns the JSON summary."""
        summary = json.loads(self.finish(self.start(["-o", "json", *flags], service), verdict))
        assert summary["verdict"] == verdict
        return summary

    def processes(self) -> list[str]:
        """The IDs of the processes that work in this test's folder, as all of a run's do."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "cwd").readlink() == self.folder:
                    found.append(process.name)
        return found
