"""Inspects functions whose annotations may name what only a type checker imports. From Python 3.14
on, ``__annotations__`` and ``inspect.signature`` evaluate them all."""

from __future__ import annotations

import inspect
import sys
from typing import Any, Callable

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations

    def signature(function: Callable[..., Any]) -> inspect.Signature:
        return inspect.signature(function, annotation_format=Format.STRING)

    def return_annotation(function: Callable[..., Any]) -> Any:
        try:
            return (getattr(function, "__annotations__", None) or {}).get("return")
        except Exception:  # noqa: BLE001 - an annotation is any expression
            return get_annotations(function, format=Format.FORWARDREF).get("return")

else:

    def signature(function: Callable[..., Any]) -> inspect.Signature:
        return inspect.signature(function)

    def return_annotation(function: Callable[..., Any]) -> Any:
        return (getattr(function, "__annotations__", None) or {}).get("return")


def parameters_of(function: Callable[..., Any]) -> set[str]:
    try:
        return set(signature(function).parameters)
    except ValueError:
        # Some built-in functions have no signature.
        return set()
