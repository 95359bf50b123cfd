"""Checks the rules of a lease in every state that its events can reach."""

import ast
import functools
import itertools
import math
from typing import Any

from conftest import PACKAGE
from scripted import Node
from tenure._internal.lease.ending import Cause
from tenure._internal.lease.phases import (
    Event,
    HandOver,
    Hurry,
    Phase,
    Sender,
    State,
    Step,
    Stop,
    transition,
)
from tenure._internal.settings import Given
from tenure.answers import Acquired, At
from tenure.commands import Abandon, Complete, Release

GRANT = Acquired(7, 2000, 9000, False, None, At(7, 0, 2, 1000), "attempt", 0.0)
ENDINGS: list[Any] = [None, "release", "abandon", "keep"]
STOPS = [
    Stop(cause, "s", "k", GRANT, on_error, *facts)
    for cause, on_error in itertools.product(Cause, ENDINGS)
    for facts in itertools.product([False, True], repeat=4)
]
COMMANDS: list[Event] = [Complete("s", "k", 7), Release("s", "k", 7), Abandon("s", "k", 7)]
OTHERS: list[Event] = [*Step, *COMMANDS, Cause.FAILED, HandOver(1.0), Hurry(0.0)]


@functools.cache
def reachable() -> list[State]:
    found, seen = [State()], {State()}
    for state in found:
        new = {transition(state, event) for event in OTHERS} - seen
        seen |= new
        found += new
    return found


def test_a_completed_lease_stays_completed() -> None:
    for state, event in itertools.product(reachable(), OTHERS):
        if state.phase is Phase.COMPLETED:
            assert transition(state, event).phase is Phase.COMPLETED


def test_the_end_of_a_block_changes_only_a_lease_without_an_ending() -> None:
    """So it never gives back the lease of an action that has returned, or has called keep()."""
    for state in {State(it.phase, it.outstanding) for it in reachable()} - {State()}:
        assert {transition(state, stop) for stop in STOPS} == {state}


def test_a_release_needs_an_action_that_cannot_have_had_its_effect() -> None:
    for stop in STOPS:
        after = transition(State(), stop)
        is_unsure = stop.is_lost or stop.cause is Cause.UNSURE
        if is_unsure or (stop.is_past_max_hold and stop.on_error == "keep"):
            assert after == State(), stop
        elif stop.is_past_max_hold or stop.has_receipt:
            assert after.phase is not Phase.RELEASED, stop


def test_a_command_is_due_only_while_the_manager_has_it() -> None:
    for state in reachable():
        assert (state.due < math.inf) == (state.sender in (Sender.QUEUE, Sender.MANAGER))


def test_only_a_holding_assigns_its_fields() -> None:
    for path in (PACKAGE / "src").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                owner = ast.unparse(node.value).removesuffix(".time")
                assert not owner.endswith("holding"), f"{path.name}:{node.lineno}"


def test_each_option_is_part_of_the_cache_key() -> None:
    changed: Any = {"on_error": "keep", "join": True, "return_early": True, "shrink": str}
    changed["codec"] = Node().client().codec
    client = Node().client()
    for name in Given.__annotations__:
        given: Any = {name: changed.get(name, 7)}
        assert client._options(Given()) != client._options(given), name
