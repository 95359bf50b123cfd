"""Ends a ``with`` block even if a signal handler raises at its edge."""

import functools
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any


class _Watched:
    """A signal handler can raise before the first line of ``__exit__``, where no ``try`` helps.
    But the ``with`` statement then drops the bound method, which a weak reference reports."""

    def __init__(self, method: Callable[..., None]) -> None:
        self._method = method

    def __get__(self, block: SignalSafe | None, _: object = None) -> Any:
        if block is None:
            return self._method
        bound = functools.partial(self._method, block)
        # Only a with statement looks the method up before the block, and holds it throughout.
        if not block._is_open:
            block._watch = weakref.ref(bound, block._close)
        return bound


class SignalSafe:
    """Internal: the base class of the synchronous lease and lock context managers. It ends their
    lease even if a signal handler raises, as for Ctrl-C, just as the ``with`` block begins or ends.
    A subclass's ``__enter__`` must set ``_is_open`` before it acquires anything."""

    _is_open = False
    _watch: object = None

    def _exit(self, error: BaseException | None) -> None:
        raise NotImplementedError

    def _rescue(self) -> None:
        """Leaves to the background what has not been ended. It may run more than once."""
        raise NotImplementedError

    def _close(self, _: object = None) -> None:
        if self._is_open:
            self._rescue()
        # Python ignores exceptions in the callback, so it must not run after an ordinary exit.
        self._is_open, self._watch = False, None

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            self._exit(error)
        finally:
            self._close()

    if not TYPE_CHECKING:
        __exit__ = _Watched(__exit__)
