"""Knows which leases' blocks and actions the current code runs in, and which threads they use."""

import asyncio
import contextlib
import sys
import traceback
import weakref
from collections.abc import Iterator
from contextvars import ContextVar, Token
from types import FunctionType
from typing import Any

around: ContextVar[tuple[Any, ...]] = ContextVar("tenure_blocks", default=())
"""The holdings of the enclosing blocks and actions. Some may have ended."""
_started_in: weakref.WeakKeyDictionary[asyncio.Future[Any], tuple[Any, ...]]
_started_in = weakref.WeakKeyDictionary()


def running() -> tuple[Any, ...]:
    return tuple(holding for holding in around.get() if not holding.has_ended())


def enter(holding: object) -> Token[tuple[Any, ...]]:
    """Notes that a block begins. Ended blocks are dropped, because a task inherits the blocks of
    the code that starts it, and a chain of tasks would keep them all in memory."""
    return around.set((*running(), holding) if around.get() else (holding,))


def watch_thread_jobs(loop: Any) -> None:
    """Notes where each job of ``run_in_executor`` starts. asyncio itself does not record that."""
    if hasattr(loop, "_tenure_watches_jobs"):
        return
    start = loop.run_in_executor

    def run_in_executor(*args: Any, **kwargs: Any) -> Any:
        future = start(*args, **kwargs)
        with contextlib.suppress(TypeError):
            _started_in[future] = around.get()
        return future

    # The jobs of a loop that takes no attributes count for every block.
    with contextlib.suppress(Exception):
        loop.run_in_executor, loop._tenure_watches_jobs = run_in_executor, True
        for future in _thread_jobs():
            # A future that is still being constructed has no loop.
            with contextlib.suppress(RuntimeError, AttributeError):
                if future.get_loop() is loop:
                    _started_in[future] = ()


def has_left_a_thread(holding: object) -> bool:
    """Whether a job that a block has started runs on after its cancellation. If the block or the
    origin of a job is unknown, the job counts, which only delays the next holder."""
    try:
        orphans = (future for future in _thread_jobs() if future.cancelled())
        return any(holding is None or holding in _started_in.get(it, (holding,)) for it in orphans)
    except Exception:  # noqa: BLE001 - this inspects the objects of other code
        return True


def _thread_jobs() -> Iterator[asyncio.Future[Any]]:
    """The asyncio futures of the jobs that thread pools are running."""
    for top in sys._current_frames().values():
        for frame, _ in traceback.walk_stack(top):
            is_job = frame.f_globals.get("__name__") == "concurrent.futures.thread"
            job = frame.f_locals.get("self") if is_job and frame.f_code.co_name == "run" else None
            for done in getattr(getattr(job, "future", None), "_done_callbacks", ()):
                yield from _futures_in(done)


def _futures_in(callback: object) -> Iterator[asyncio.Future[Any]]:
    """The futures in a closure. Only types are compared: ``isinstance`` would evaluate a proxy."""
    if type(callback) is not FunctionType:
        return
    for cell in callback.__closure__ or ():
        try:
            value = cell.cell_contents
        except ValueError:
            continue  # The variable is not assigned yet.
        if issubclass(type(value), asyncio.Future):
            yield value
