"""What the calls of one scenario report: gates and outcomes."""

import threading
from collections.abc import Callable
from dataclasses import dataclass

from harness import waiting
from harness.waiting import Failure
from runner.judge import Fields, Silence, brief


@dataclass(eq=False)
class Report:
    call: str | None
    """None for the gate of a handler, which does not know its request."""
    fields: Fields
    open: Callable[[Fields], None] | None = None
    """Opens the gate. None in an outcome."""


class Inbox:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._unread: list[Report] = []
        self._is_closed = False
        self.story: list[tuple[str, Fields]] = []
        """What was sent and reported, for the message of a failure."""

    def put(self, report: Report) -> None:
        with self._changed:
            self.story.append((f"< {report.call or 'handler'}", report.fields))
            if not self._is_closed:
                self._unread.append(report)
                self._changed.notify_all()
                return
        dismiss(report)

    def take(self, call: str | None = None, patience: float | None = None) -> Report:
        """The next report of this call, or of any."""

        def find() -> Report | None:
            return next((r for r in self._unread if call is None or r.call in (call, None)), None)

        with self._changed:
            report = self._changed.wait_for(find, patience or waiting.PATIENCE)
            if report is None:
                raise Silence(f"{call or 'the calls'} reported nothing")
            self._unread.remove(report)
        if report.fields.get("outcome") == "unsupported":
            raise Failure(f"unsupported, and not in subjects.yaml: {brief(report.fields)}")
        return report

    def outcome(self, call: str, patience: float | None = None) -> Fields:
        """The outcome of a step that has no action."""
        with self._changed:
            if not self._changed.wait_for(lambda: self.has(call), patience or waiting.PATIENCE):
                raise Silence(f"{call} did not end")
            report = next(r for r in self._unread if r.call == call)
            self._unread.remove(report)
            return report.fields

    def has(self, call: str) -> bool:
        with self._changed:
            return any(report.call == call for report in self._unread)

    def gates(self) -> list[Report]:
        """The actions that have begun, and that no step has expected."""
        with self._changed:
            return [report for report in self._unread if report.open]

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
        for report in self._unread:
            dismiss(report)


def dismiss(report: Report) -> None:
    """Ends an action that a scenario has left behind."""
    if report.open:
        report.open({"then": "throw"})
