"""Knows the kinds of processes that end without running Python's exit hooks."""

from __future__ import annotations

import functools
import os
import sys
from pathlib import Path

_FORKED_WITHOUT_EXEC = 0x40
"""PF_FORKNOEXEC, among the flags of a Linux process."""
_IMPORTED_BY = os.getpid()


@functools.lru_cache(maxsize=1)
def skips_exit_hooks(process: int) -> bool:
    """Whether this process, whose ID is ``process``, will probably end without flushing results."""
    billiard = sys.modules.get("billiard.process")
    if billiard and getattr(billiard.current_process(), "_parent_pid", None):
        return True  # A worker of Celery ends with os._exit.
    multiprocessing = sys.modules.get("multiprocessing")
    parent = multiprocessing and multiprocessing.parent_process()
    if multiprocessing and parent:
        # A daemon, such as the worker of a Pool, is terminated. Any other child runs the hooks of
        # threading, unless it is only a fork of such a child.
        is_fork_of_child = parent.pid != os.getppid() and _is_fork(process)
        return bool(multiprocessing.current_process().daemon or is_fork_of_child)
    # A fork should end with os._exit, but a worker of Gunicorn ends with sys.exit.
    return _is_fork(process) and "gunicorn.arbiter" not in sys.modules


def _is_fork(process: int) -> bool:
    if process != _IMPORTED_BY:
        return True
    # A worker that forks per job may import the job's code only in the child.
    try:
        flags = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[6]
        return bool(int(flags) & _FORKED_WITHOUT_EXEC)
    except (OSError, IndexError, ValueError):
        return False
