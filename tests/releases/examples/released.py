"""The last release's pages, and what each language needs to check an example."""

import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.request import Request, urlopen

from checkouts import source_of
from harness.ports import listens
from harness.processes import Process
from harness.waiting import START_UP, wait_for
from nodes import Nodes

SOURCE = source_of(os.environ["TENURE_RELEASE"])
STAND_INS = Path(__file__).with_name("stand_ins")
PATTERNS = ("README.md", "clients/*/README.md", "docs/use/*", "docs/operate/*", "docs/reference/*")
TIMEOUT = 900
"""Seconds for one command, which may have to compile dependencies."""


@dataclass(frozen=True)
class Example:
    name: str
    check: Callable[[Path], object]
    """Takes an empty folder, and raises AssertionError if the example no longer works."""
    is_slow: bool = False
    """A short run leaves it out."""
    needs_released_binary: bool = False
    """A plain .ci/run does not build that, and leaves the example out."""


def files(*patterns: str) -> list[str]:
    """The release's files that match, by their paths in the repository."""
    found = {file for pattern in patterns for file in SOURCE.glob(pattern) if file.is_file()}
    assert found, patterns
    return sorted(str(file.relative_to(SOURCE)) for file in found)


def read(path: str) -> str:
    return (SOURCE / path).read_text()


# That page describes older releases.
PAGES = [it for it in files(*PATTERNS) if it.endswith(".md") and "upgrade-older" not in it]


def blocks(page: str, language: str) -> list[str]:
    """The fenced blocks of a page. ``language`` is a regular expression."""
    return re.findall(rf"(?ms)^```(?:{language})\n(.*?)^```", read(page))


def block_with(page: str, language: str, words: str) -> str:
    [found] = (block for block in blocks(page, language) if words in block)
    return found


def numbered(language: str, *pages: str) -> dict[str, str]:
    """The blocks of these pages or of all, each under a name such as `README.md, block 2`."""
    return {
        f"{page}, block {number}": block
        for page in pages or PAGES
        for number, (tag, block) in enumerate(
            re.findall(r"(?ms)^```(\S*)\n(.*?)^```", read(page)), 1
        )
        if re.fullmatch(language, tag)
    }


def attempt(*command: str | Path, cwd: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        cwd=cwd,
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT,
    )


def run(*command: str | Path, cwd: Path, **variables: str) -> str:
    """What a command prints to both streams. It must succeed."""
    ended = attempt(*command, cwd=cwd, **variables)
    if ended.returncode != 0:
        raise AssertionError(
            f"{command[0]} exited with {ended.returncode}:\n{ended.stdout[-9000:]}"
        )
    return ended.stdout


@contextmanager
def cluster(folder: Path) -> Iterator[str]:
    """Starts one of today's nodes, and yields its HTTP address."""
    with Nodes(os.environ["TENURE_BIN"], folder / "cluster", 1) as nodes:
        nodes.start("--bootstrap")
        yield nodes.addresses[1][0]


@contextmanager
def serving(address: str, *command: str | Path, cwd: Path, **variables: str) -> Iterator[None]:
    """Runs a server. The block begins when it listens."""
    with Process(command, cwd=cwd, env=os.environ | variables, log=cwd / "server.log") as server:
        wait_for(lambda: server.has_exited() or listens(address), server.tail, START_UP)
        assert not server.has_exited(), server.tail()
        yield


def assert_replays(url: str, body: bytes) -> None:
    """Sends a request twice. The second response must be a replay of the first."""
    headers = {"X-Account": "ada", "Idempotency-Key": '"k"', "Content-Type": "application/json"}
    bodies = set()
    for replayed in (None, "true"):
        with urlopen(Request(url, body, headers), timeout=START_UP) as response:
            assert response.headers["Idempotent-Replayed"] == replayed
            bodies.add(response.read())
    assert len(bodies) == 1
