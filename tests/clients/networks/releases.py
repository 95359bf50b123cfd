"""The drivers of the last release's clients."""

import os
import shlex
from pathlib import Path

from harness import last_release
from runner.catalog import SUBJECTS

RELEASE = os.environ["TENURE_RELEASE"]


class Drivers:
    """Builds each released driver at its first use. ``given`` has the commands of `--driver`."""

    def __init__(self, folder: Path, given: dict[str, str]) -> None:
        self._folder, self._given = folder, given

    def commands(self, subjects: list[str], release: str | None) -> dict[str, str]:
        """Without a release, they are today's."""
        return {subject: self._command(subject, release) for subject in subjects}

    def _command(self, subject: str, release: str | None) -> str:
        if given := self._given.get(f"{subject}@{release}" if release else subject):
            return given
        command: str = SUBJECTS[subject]["command"]
        if not release:
            return command
        if release != RELEASE:
            raise ValueError(f"only the clients of {RELEASE} can be built, not those of {release}")
        last_release.build(f"tests/clients/drivers/{SUBJECTS[subject]['language']}", self._folder)
        there = shlex.quote(str(self._folder))
        rust_driver = Path(last_release.binary()).with_name("tenure-driver")
        command = command.replace("{root}", f"{there}/tests/clients")
        command = command.replace("{rust_driver}", shlex.quote(str(rust_driver)))
        return f"env PYTHONPATH={there}/clients/python/src {command}"
