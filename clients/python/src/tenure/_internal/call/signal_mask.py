"""Keeps the stop signals of uWSGI and Celery away from the client's threads.

uWSGI runs the exit hooks in the thread that receives such a signal. In one of ours, they would wait
for the very work that they have interrupted.

A process of Celery's pool blocks SIGTERM while it holds a lock of the whole pool. If one of our
threads took the signal, the process would die with that lock, and the worker would hang.
"""

import contextlib
import signal
import sys
from collections.abc import Iterator


def _is_needed() -> bool:
    billiard = sys.modules.get("billiard.process")
    is_in_pool = billiard is not None and billiard.current_process().name != "MainProcess"
    return sys.platform != "win32" and (is_in_pool or "uwsgi" in sys.modules)


@contextlib.contextmanager
def for_new_thread() -> Iterator[None]:
    """Sets the mask that a thread inherits. Only where needed, as subprocesses inherit it too."""
    if not _is_needed():
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGHUP, signal.SIGINT, signal.SIGTERM))
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
