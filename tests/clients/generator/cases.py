"""Enumerates and draws the cases of a wrapper, and turns each into a scenario."""

import itertools
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from random import Random

from generator.model import EVENTS, PHASES, Case, Option
from generator.responses import RESPONSES
from generator.schedule import Call, Impossible
from runner.catalog import SUBJECTS, Wrapper, excuse_of, wrappers_of
from runner.judge import Fields

GRANTS = ("fresh", "took over", "manual")
ENDS = ("return", "throw", "break")
SINGLES = list(itertools.product(PHASES, EVENTS))
UNHEARD_GRANT = (
    (("acquiring", "lost response"), ("acquiring", "cancel"), ("acquiring", "lost request")),
    (("acquiring", "lost response"), ("acquiring", "outage")),
)
"""The ways into the phase ``withdrawing``."""
HANG_UP = (("ending", "hang up"),)
"""It tests the node more than the client, so no sample has it."""
ALWAYS = (
    Case("lock", (("unreachable", "outage"),)),
    Case("lock", (("acquiring", "late copy"),)),
    Case("once", (("acquiring", "late copy"),), "throw"),
    Case("lock", (("acquiring", "stall"), ("acquiring", "close"))),
    Case("lock", (("action", "max_hold"),)),
    Case("middleware", then="break", response="late sized stream"),
)
"""Part of every sample, because released clients have failed them."""
OPTIONS: dict[str, tuple[tuple[str, ...], tuple[object, ...]]] = {
    "on_error": (("once", "middleware", "run"), ("release", "abandon", "keep")),
    "max_hold": (("once", "lock"), ("long",)),
    "wait": (("once", "lease", "middleware", "run"), ("long",)),
    "join": (("once",), (True, False)),
}
"""The wrappers that have each option, and its values. Only an event ends a ``long`` time."""
OVERHELD = (("action", "max_hold"),)
KEEP_AFTER_MAX_HOLD = Case(
    "once", OVERHELD, "stop", options=(("on_error", "keep"), ("max_hold", "long"))
)
"""Part of every sample with options, because released clients have failed it."""


def wrappers(subject: str) -> list[Wrapper]:
    more = [Wrapper(subject, name) for name in SUBJECTS[subject].get("generated", [])]
    modelled = [w for w in wrappers_of(subject) + more if w.kind not in ("powertools", "consume")]
    return [w for w in modelled if not excuse_of(w, [])]


def calls(wrapper: Wrapper, seed: int, pairs: int) -> list[Call]:
    """Every enumerated case, and so many pairs of events. Each has a grant drawn for it. A case
    whose action has a result is also played with ``return_early``."""
    random = Random(f"{seed} {wrapper}")
    drawn = itertools.islice(_possible(wrapper, _pairs(wrapper.kind, random), random), pairs)
    found = [*_possible(wrapper, _enumerated(wrapper.kind), random), *drawn]
    with_result = [call.case for call in found if call.has_result and not call.gave_up]
    found += _possible(wrapper, [replace(case, return_early=True) for case in with_result], random)
    found += _possible(wrapper, [Case(wrapper.kind, HANG_UP)], random)
    return list({call.case: call for call in found}.values())


def sample(wrapper: Wrapper, seed: int, count: int) -> list[Call]:
    """Draws only cases whose results do not depend on the speed of the machine."""
    whole = calls(wrapper, seed, 2 * count)
    untimed = [call for call in whole if not call.is_timed and call.case.events != HANG_UP]
    random = Random(f"{seed} {wrapper}")
    always = _possible(wrapper, [case for case in ALWAYS if case.kind == wrapper.kind], random)
    drawn = list(always)
    for early, size in ((False, count), (True, count // 4)):
        group = [call for call in untimed if call.case.return_early == early]
        drawn += random.sample(group, min(size, len(group)))
    return drawn


def with_options(wrapper: Wrapper, seed: int, draws: int) -> list[Call]:
    """Each pair of options, with each way in which an action ends, and with so many drawn cases."""
    random = Random(f"{seed} {wrapper} options")
    kind = wrapper.kind
    found: list[Call] = []
    endings = [Case(kind), Case(kind, (), "throw"), Case(kind, (("action", "cancel"),))]
    overheld = [Case(kind, OVERHELD, then) for then in ("return", "throw", "stop")]
    others = [call.case for call in calls(wrapper, seed, draws) if call.case.events != HANG_UP]
    for options in _option_pairs(wrapper):
        fixed = endings + (overheld if kind == "once" and "max_hold" in dict(options) else [])
        found += _possible(wrapper, [replace(case, options=options) for case in fixed], random)
        drawn = (replace(case, options=options) for case in random.sample(others, len(others)))
        found += itertools.islice(_possible(wrapper, drawn, random), draws)
    return list({call.case: call for call in found}.values())


def sample_with_options(wrapper: Wrapper, seed: int, count: int) -> list[Call]:
    """As ``sample``. It leaves out the wrappers that have only one option."""
    random = Random(f"{seed} {wrapper} options")
    if not any(len(options) > 1 for options in _option_pairs(wrapper)):
        return []
    untimed = [call for call in with_options(wrapper, seed, 2) if not call.is_timed]
    always = [KEEP_AFTER_MAX_HOLD] if wrapper.kind == "once" else []
    return [*_possible(wrapper, always, random), *random.sample(untimed, count)]


def _option_pairs(wrapper: Wrapper) -> list[tuple[Option, ...]]:
    """Each combination of the values of two options, or the values of the only option."""
    values = [
        [(name, value) for value in values]
        for name, (kinds, values) in OPTIONS.items()
        if wrapper.kind in kinds and not excuse_of(wrapper, [name])
    ]
    groups = itertools.combinations(values, min(2, len(values))) if values else ()
    return [pair for group in groups for pair in itertools.product(*group)]


def scenario(wrapper: Wrapper, call: Call) -> Fields:
    case = call.case
    fields: Fields = {"name": str(case), "wrapper": str(wrapper), "then": case.then}
    fields["client"] = call.client
    if call.is_http:
        serve = call.options | {"compress": "compressed" in case.response}
        fields |= {"response": case.response, "serve": serve}
    return fields | {"steps": call.steps}


def _enumerated(kind: str) -> Iterator[Case]:
    for then in ENDS:
        yield Case(kind, (), then)
        for event in SINGLES:
            yield Case(kind, (event,), then, response=_response_for(kind, event[0]))
    # A program that exits while its node does not respond.
    for phase, fault in itertools.product(PHASES, ("stall", "outage")):
        for exits in (["close"], ["cancel", "close"]):
            yield Case(kind, tuple((phase, event) for event in [fault, *exits]))
    if kind == "middleware":
        leaves = [((phase, "cancel"),) for phase in ("acquiring", "action", "streaming", "ending")]
        for response, then, events in itertools.product(
            RESPONSES, ("return", "break"), [(), *leaves]
        ):
            yield Case(kind, events, then, response=response)


def _response_for(kind: str, phase: str) -> str:
    return "stream" if kind == "middleware" and phase == "streaming" else "plain"


def _pairs(kind: str, random: Random) -> Iterator[Case]:
    order = list(PHASES).index
    pairs = [(a, b) for a, b in itertools.permutations(SINGLES, 2) if order(a[0]) <= order(b[0])]
    random.shuffle(pairs)
    for pair in pairs:
        response = random.choice(list(RESPONSES)) if kind == "middleware" else "plain"
        then = random.choice(ENDS if "stream" in response else ENDS[:2])
        yield Case(kind, pair, then, response=response)


def _possible(wrapper: Wrapper, cases: Iterable[Case], random: Random) -> Iterator[Call]:
    for case in cases:
        is_withdrawing = case.events and case.events[0][0] == "withdrawing"
        grants = random.sample(GRANTS, len(GRANTS))
        for before, grant in itertools.product(UNHEARD_GRANT if is_withdrawing else [()], grants):
            with suppress(Impossible):
                whole = replace(case, events=(*before, *case.events), grant=grant)
                yield Call(whole, lambda need: not excuse_of(wrapper, [need]))
                break
