"""Keeps uWSGI's stop signals away from the client's threads.

uWSGI runs the exit hooks in the thread that receives such a signal. In one of ours, they would wait
for the very work that they have interrupted.
"""

import contextlib
import signal
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def for_new_thread() -> Iterator[None]:
    """Sets the mask that a thread inherits. Only under uWSGI, as subprocesses inherit it too."""
    if "uwsgi" not in sys.modules or sys.platform == "win32":
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGHUP, signal.SIGINT, signal.SIGTERM))
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
