"""Waits for conditions that nothing announces."""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress

PATIENCE = 30.0
"""The default timeout in seconds. Only a failing test waits that long. `--patience` changes it."""
START_UP = 120.0
"""The timeout of a step that may have to start a process or load a framework."""


class Failure(AssertionError):
    """A test has failed, and the message says enough without a traceback."""


def polls(seconds: float | None = None, pause: float = 0.05) -> Iterator[None]:
    """Yields at once, and then repeatedly until the timeout. The pauses grow up to ``pause``."""
    deadline = time.monotonic() + (PATIENCE if seconds is None else seconds)
    next_pause = min(0.002, pause)
    yield
    while time.monotonic() < deadline:
        time.sleep(next_pause)
        next_pause = min(next_pause * 2, pause)
        yield


def wait_for[T](
    condition: Callable[[], T | None],
    what: str | Callable[[], str] = "a condition",
    seconds: float | None = None,
    *,
    pause: float = 0.05,
    ignoring: tuple[type[Exception], ...] = (),
) -> T:
    """Returns the first true result of ``condition``. ``what`` describes it after a timeout."""
    for _ in polls(seconds, pause):
        with suppress(*ignoring):
            if found := condition():
                return found
    raise Failure(f"timed out waiting for: {what() if callable(what) else what}")
