"""Knows the kinds of processes that end without running Python's exit hooks."""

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
        if (workers := _hypercorn_workers(multiprocessing.current_process())) is not None:
            # Hypercorn waits until one worker has ended, and terminates the others.
            return workers > 1 or parent.pid != os.getppid()
        # A daemon, such as the worker of a Pool, is terminated. Any other child runs the hooks of
        # threading, unless it is only a fork of such a child.
        is_fork_of_child = parent.pid != os.getppid() and _is_fork(process)
        return bool(multiprocessing.current_process().daemon or is_fork_of_child)
    if _is_orderly_uwsgi_worker(process):
        return False
    # A fork should end with os._exit, but a worker of Gunicorn ends with sys.exit.
    return _is_fork(process) and "gunicorn.arbiter" not in sys.modules


def _hypercorn_workers(worker: object) -> int | None:
    """The number of workers of the Hypercorn that has started this one, or None."""
    module = getattr(getattr(worker, "_target", None), "__module__", None)
    if not str(module).startswith("hypercorn."):
        return None
    return getattr(getattr(worker, "_kwargs", {}).get("config"), "workers", None)


def _is_orderly_uwsgi_worker(process: int) -> bool:
    """Whether uWSGI's master stops this process in a way that finalizes Python."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not getattr(uwsgi, "has_threads", False):
        return False  # Without threads, the manager runs only during a request.
    is_worker = any(it["pid"] == process for it in uwsgi.workers() or ())
    skips = ("skip-atexit", "skip-atexit-teardown", "async", "asyncio", "gevent")
    return is_worker and uwsgi.masterpid() > 0 and not any(map(uwsgi.opt.get, skips))


def _is_fork(process: int) -> bool:
    if process != _IMPORTED_BY:
        return True
    # A worker that forks per job may import the job's code only in the child.
    try:
        flags = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[6]
        return bool(int(flags) & _FORKED_WITHOUT_EXEC)
    except OSError, IndexError, ValueError:
        return False
