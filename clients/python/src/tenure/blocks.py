"""Knows which leases' blocks and actions the current code runs in, and which threads they use."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import traceback
import weakref
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

around: ContextVar[tuple[Any, ...]] = ContextVar("tenure_blocks", default=())
"""The holdings of the enclosing blocks and actions. Some may have ended."""
_started_in: weakref.WeakKeyDictionary[asyncio.Future[Any], tuple[Any, ...]]
_started_in = weakref.WeakKeyDictionary()


def running() -> tuple[Any, ...]:
    return tuple(holding for holding in around.get() if not holding.has_ended())


def watch_thread_jobs(loop: Any) -> None:
    """Notes where each job of ``run_in_executor`` starts. asyncio itself does not record that."""
    if hasattr(loop, "_tenure_watches_jobs"):
        return
    start = loop.run_in_executor

    def run_in_executor(*args: Any, **kwargs: Any) -> Any:
        future = start(*args, **kwargs)
        _started_in[future] = around.get()
        return future

    # The jobs of a loop that takes no attributes count for every block.
    with contextlib.suppress(AttributeError):
        loop.run_in_executor, loop._tenure_watches_jobs = run_in_executor, True
        for future in _thread_jobs():
            if future.get_loop() is loop:
                _started_in[future] = ()


def has_left_a_thread(holding: object) -> bool:
    """Whether a job that a block has started runs on after its cancellation. If the block or the
    origin of a job is unknown, the job counts, which only delays the next holder."""
    orphans = (future for future in _thread_jobs() if future.cancelled())
    return any(holding is None or holding in _started_in.get(it, (holding,)) for it in orphans)


def _thread_jobs() -> Iterator[asyncio.Future[Any]]:
    """The asyncio futures of the jobs that thread pools are running."""
    for top in sys._current_frames().values():
        for frame, _ in traceback.walk_stack(top):
            is_job = frame.f_globals.get("__name__") == "concurrent.futures.thread"
            job = frame.f_locals.get("self") if is_job and frame.f_code.co_name == "run" else None
            for done in getattr(getattr(job, "future", None), "_done_callbacks", ()):
                held = (cell.cell_contents for cell in getattr(done, "__closure__", None) or ())
                yield from (it for it in held if isinstance(it, asyncio.Future))
