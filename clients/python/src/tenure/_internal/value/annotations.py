"""Inspects functions whose annotations may name what only a type checker imports.
``__annotations__`` and ``inspect.signature`` would evaluate them all."""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from typing import Any

from tenure._internal.value.interrupts import is_interrupt


def signature(function: Callable[..., Any]) -> inspect.Signature:
    return inspect.signature(function, annotation_format=Format.STRING)


def return_annotation(function: Callable[..., Any]) -> Any:
    try:
        return (getattr(function, "__annotations__", None) or {}).get("return")
    except Exception as error:
        # An annotation is any expression.
        if is_interrupt(error):
            raise
        return get_annotations(function, format=Format.FORWARDREF).get("return")


def parameters_of(function: Callable[..., Any]) -> set[str]:
    try:
        return set(signature(function).parameters)
    except ValueError:
        # Some built-in functions have no signature.
        return set()
