"""The operating system's threads and polls, also where gevent or eventlet has replaced them."""

import _socket
import importlib
import socket
import sys
from collections.abc import Callable
from typing import Any


def _original(module: str, name: str) -> Any:
    """An attribute of a standard module as it was before any monkey-patching, or None."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched(module):
        return gevent.saved[module].get(name) or getattr(sys.modules[module], name, None)
    if eventlet is not None and eventlet.already_patched:
        return getattr(eventlet.original(module), name, None)
    return getattr(importlib.import_module(module), name, None)


start_thread: Callable[[Callable[..., object], tuple[Any, ...]], int]
start_thread = _original("_thread", "start_new_thread")
thread_id: Callable[[], int] = _original("_thread", "get_ident")
RLock = _original("_thread", "RLock")
"""This lock blocks a whole thread, so nothing may wait or switch greenlets while it is held."""
poll = _original("select", "poll")
"""None on Windows."""
READABLE, WRITABLE = _original("select", "POLLIN"), _original("select", "POLLOUT")
select = _original("select", "select")
sleep: Callable[[float], None] = _original("time", "sleep")
getaddrinfo = _socket.getaddrinfo


def is_green() -> bool:
    """Whether the module ``socket`` is monkey-patched."""
    return socket.socket.__module__.startswith(("gevent", "eventlet"))
