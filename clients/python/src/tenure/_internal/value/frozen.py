"""Makes frozen dataclasses quick to create. One ``once`` creates ten of them."""

import dataclasses
import functools
import inspect
from annotationlib import Format
from typing import Any


def quick_init[T](cls: type[T]) -> type[T]:
    """Replaces the ``__init__`` of a frozen dataclass with one that has the same signature.

    The standard one calls ``object.__setattr__`` for each field. This one writes to the instance's
    ``__dict__``, as the library attrs does. The class must have no slots and no ``__post_init__``.
    """
    kind: Any = cls
    standard = kind.__init__
    parameters = inspect.signature(standard, annotation_format=Format.FORWARDREF).parameters
    lines = [f"def __init__({', '.join(parameters)}):", "    _values = self.__dict__"]
    names: dict[str, Any] = {"__name__": cls.__module__}
    for field in dataclasses.fields(kind):
        name = value = field.name
        if field.default_factory is not dataclasses.MISSING:
            names[f"_new_{name}"] = field.default_factory
            names[f"_no_{name}"] = parameters[name].default
            value = f"_new_{name}() if {name} is _no_{name} else {name}"
        lines.append(f"    _values[{name!r}] = {value}")
    exec("\n".join(lines), names)  # noqa: S102 - dataclasses makes its methods in this way too
    kind.__init__ = functools.update_wrapper(names["__init__"], standard)
    kind.__init__.__defaults__ = standard.__defaults__
    return cls
