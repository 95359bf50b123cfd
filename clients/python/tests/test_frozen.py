"""A dataclass with the quick constructor behaves like one with the standard constructor."""

import dataclasses
import inspect
import pickle
from typing import Any

import pytest

from tenure import Acquire, Payload, Ran
from tenure._internal.value.frozen import quick_init


def test_it_takes_the_arguments_of_the_standard_constructor() -> None:
    def define() -> Any:
        @dataclasses.dataclass(frozen=True)
        class Sample:
            first: int
            second: str = "default"
            third: list[int] = dataclasses.field(default_factory=list)

        return Sample

    standard, quick = define(), quick_init(define())
    assert inspect.signature(quick) == inspect.signature(standard)
    assert vars(quick(1)) == vars(standard(1))
    assert vars(quick(1, "a", [2])) == vars(standard(1, "a", [2]))
    assert vars(quick(third=None, first=1)) == vars(standard(third=None, first=1))
    with pytest.raises(TypeError, match="first"):
        quick()


def test_each_instance_gets_a_new_default_from_its_factory() -> None:
    assert Acquire("s", "k").attempt != Acquire("s", "k").attempt
    assert Payload().attributes is not Payload().attributes


def test_an_instance_is_still_a_frozen_value() -> None:
    ran: Any = Ran[int](1)
    with pytest.raises(dataclasses.FrozenInstanceError):
        ran.value = 2
    assert {pickle.loads(pickle.dumps(ran)), dataclasses.replace(Ran(2), value=1)} == {Ran(1)}
