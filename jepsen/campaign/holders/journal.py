"""The file to which all processes of a run append what they do, and what else they share."""

import json
import os
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

STORE = Path(os.environ["HOLDERS_STORE"])
JOURNAL = STORE / "journal.jsonl"
SCOPE = "holders"
KEYS = ("a", "b")
LEASE = 2
"""In seconds, like all times here."""
WAIT = 5
STEP = 0.05
"""The time between two writes of an action, and between two looks at anything."""


def now() -> float:
    """The true time. It is the same in all processes, and no fault changes it."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


@dataclass(frozen=True)
class Event:
    """Something that happened between ``since`` and ``at``.

    - ``began``: a holder asked for a record, and began its action.
    - ``step``: a part of an action found itself allowed to go on, and wrote to the sink.
    - ``read``: the cluster reported which token holds a record; 0 if none does.
    - ``fault``: a holder had a fault, aimed at this token.
    - ``wrong``: a violation that needs no judge.
    """

    kind: Literal["began", "step", "read", "fault", "wrong"]
    since: float
    at: float
    holder: str = ""
    key: str = ""
    token: int = 0
    what: str = ""

    def write(self) -> None:
        """Appends the event with one system call. A stopped process could keep a lock."""
        with JOURNAL.open("ab", buffering=0) as file:
            file.write(json.dumps(asdict(self)).encode() + b"\n")


class Reader:
    """Reads the journal while it grows."""

    def __init__(self) -> None:
        self._offset = 0

    def news(self) -> list[Event]:
        """The whole lines that were written since the last call."""
        with JOURNAL.open("rb") as file:
            file.seek(self._offset)
            lines = [line for line in file.read().splitlines(True) if line.endswith(b"\n")]
        self._offset += sum(map(len, lines))
        return [Event(**json.loads(line)) for line in lines]
