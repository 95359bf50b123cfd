"""Looks up host names in threads, because ``getaddrinfo`` has no timeout."""

import _thread
import contextlib
import socket
import sys
from collections.abc import Callable, Iterator
from typing import Any

from tenure import clock
from tenure._internal.call import signal_mask, unpatched

RETRY_SECONDS = 2.0
"""A lookup that has run for this long may be stuck, so another one starts."""
EXTRA_LOOKUPS = 2
"""The maximum number of such lookups per name. Under gevent it applies to all names together,
because they occupy a small pool of threads that the application's own lookups need too."""
SPARE_SECONDS = 5.0
"""For how long a result that nobody awaited can serve the next dial."""


def is_literal(host: str) -> bool:
    """Whether ``host`` is an IP address, which needs no lookup."""
    try:
        socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host)
    except OSError, ValueError:
        return False
    return True


class Lookup:
    """One call of ``getaddrinfo``. Its thread never delays the end of the process."""

    def __init__(self) -> None:
        self.began = clock.monotonic()
        self.error: Exception | None = None


class _Name:
    """The lookups of one name, and the dials that wait for them."""

    def __init__(self, host: str, port: int, lookups: Lookups) -> None:
        self._host, self._port, self._lookups = host, port, lookups
        self._is_native = lookups.is_native
        self.running: set[Lookup] = set()
        self._spare: list[tuple[float, list[Any]]] = []
        self.waits: set[Wait] = set()

    def take_spare(self) -> list[Any]:
        try:
            found_at, found = self._spare.pop()
        except IndexError:
            return []
        return found if clock.monotonic() - found_at < SPARE_SECONDS else []

    def look_up(self) -> set[Lookup]:
        """Starts a lookup if one is due. Returns those that are running, which is at least one."""
        with self._lookups.lock:
            new, running = Lookup(), self.running.copy()
            has_recent = any(new.began - it.began < RETRY_SECONDS for it in running)
            shares_pool = unpatched.is_green() and not self._is_native
            extra = self._lookups.extra() if shares_pool else len(running) - 1
            if has_recent or (running and extra >= EXTRA_LOOKUPS):
                return running
            self.running.add(new)
        avoids_greenlets = self._is_native and unpatched.is_green()
        call = new, unpatched.getaddrinfo if avoids_greenlets else socket.getaddrinfo
        if not self._start(call):
            self._run(*call)
        return running | {new}

    def _start(self, call: tuple[Any, ...]) -> bool:
        """False while Python shuts down. It then refuses a new thread, or never runs it."""
        if sys.is_finalizing():
            return False
        # Not threading.Thread, which an application's tests may have mocked.
        start = unpatched.start_thread if self._is_native else _thread.start_new_thread
        try:
            with signal_mask.for_new_thread():
                start(self._run, call)
        except RuntimeError:
            return False
        return True

    def _run(self, lookup: Lookup, resolve: Callable[..., Any]) -> None:
        found: list[Any] = []
        try:
            found = resolve(self._host, self._port, 0, socket.SOCK_STREAM)
            lookup.error = None if found else OSError("its host name has no address")
        except Exception as error:  # noqa: BLE001 - the callers get it
            lookup.error = error
        finally:
            self.running.discard(lookup)
        waits = self.waits.copy()
        if found:
            self._spare = [] if waits else [(clock.monotonic(), found)]
        for wait in waits:
            wait.offer(found)


class Wait:
    """One dial's wait for addresses. It ends at the first success of any lookup, or when all the
    lookups that it began with have failed."""

    def __init__(self, name: _Name, wake: Callable[[], object]) -> None:
        self._name, self._wake = name, wake
        self._found = name.take_spare()
        self._first: set[Lookup] = set()

    def next_pause(self) -> float | None:
        """Starts a lookup if one is due. Returns how long to sleep, or None if the wait is over."""
        if self._has_ended():
            return None
        running = self._name.look_up()
        self._first = self._first or running
        if self._has_ended():
            return None
        age = clock.monotonic() - max(it.began for it in running)
        return RETRY_SECONDS - age % RETRY_SECONDS

    def offer(self, found: list[Any]) -> None:
        self._found = self._found or found
        if self._has_ended():
            # Its event loop may be closed.
            with contextlib.suppress(RuntimeError):
                self._wake()

    def addresses(self) -> list[Any]:
        """The result of ``getaddrinfo``, which is never empty. Raises its error."""
        if self._found:
            return self._found
        errors = (it.error for it in self._first if it.error is not None)
        raise next(errors, socket.gaierror(socket.EAI_AGAIN, "the lookup timed out"))

    def _has_ended(self) -> bool:
        return bool(self._found or (self._first and all(it.error for it in self._first)))


class Lookups:
    """Dials share the running lookups of a name. ``is_native`` is for an event loop, whose thread
    may run no greenlets."""

    def __init__(self, *, is_native: bool) -> None:
        self.is_native = is_native
        self.lock = unpatched.RLock()
        self._names: dict[tuple[str, int], _Name] = {}

    def extra(self) -> int:
        """How many lookups are running besides one per name."""
        return sum(max(0, len(name.running) - 1) for name in self._names.copy().values())

    @contextlib.contextmanager
    def join(self, host: str, port: int, wake: Callable[[], object]) -> Iterator[Wait]:
        """``wake`` is called, from any thread, when the wait is over."""
        name = self._names.setdefault((host, port), _Name(host, port, self))
        wait = Wait(name, wake)
        try:
            name.waits.add(wait)
            yield wait
        finally:
            name.waits.discard(wait)
