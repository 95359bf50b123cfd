"""Judges a journal."""

from collections import Counter

from faults import FAULTS
from journal import Event

WAKING = 1.0
"""The time that a watcher gets to kill its command after both were frozen."""
FLOORS = {
    "actions": 15,
    "actions that a read confirmed": 10,
    "writes of paused holders that the sink refused": 1,
    **{f"steps of a {part}": 20 for part in ("block", "thread", "command", "grandchild", "daemon")},
    **{f"{kind}: {fault.__name__}": 1 for kind, faults in FAULTS.items() for fault in faults},
}
"""With less than this, a run is not tested."""


def end_of(began: Event, sightings: list[Event]) -> Event | None:
    """The first event which proves that an action's token holds the record no more."""
    proofs = (
        seen
        for seen in sightings
        if seen.key == began.key
        and seen is not began
        and (seen.kind == "began" or seen.token != began.token)
        and (seen.token >= began.token or seen.since > began.at)
    )
    return min(proofs, key=lambda seen: seen.at, default=None)


def excuses(fault: Event, began: Event, step: Event) -> bool:
    """Whether the holder could not know of its loss. Only the sink protects from such a step."""
    if fault.holder != began.holder or fault.at < began.since or step.since < fault.since:
        return False
    return fault.what == "clock_behind" or (
        fault.what == "freeze" and step.since < fault.at + WAKING
    )


def judge(events: list[Event]) -> tuple[list[str], Counter[str]]:
    """The violations, at most one for each action, and the counts for the floors."""
    sightings = [event for event in events if event.kind in ("began", "read")]
    faults = [event for event in events if event.kind == "fault"]
    actions = {event.token: event for event in sightings if event.kind == "began"}
    ends = {token: end_of(began, sightings) for token, began in actions.items()}
    confirmed = {event.token for event in sightings if event.kind == "read"} & actions.keys()
    paused = {fault.token for fault in faults if fault.what in ("sleep", "freeze", "clock_behind")}

    counts = Counter(f"{fault.holder.split('-')[0]}: {fault.what}" for fault in faults)
    counts.update({"actions": len(actions), "actions that a read confirmed": len(confirmed)})
    late: dict[int, str] = {}
    fences: Counter[str] = Counter()
    for step in (event for event in events if event.kind == "step"):
        counts[f"steps of a {step.what}"] += 1
        # The sink takes the writes in the order of the journal, and compares their tokens.
        fences[step.key] = max(fences[step.key], step.token)
        if step.token < fences[step.key] and step.token in paused:
            counts["writes of paused holders that the sink refused"] += 1
        began, end = actions[step.token], ends[step.token]
        if end and step.since > end.at and not any(excuses(f, began, step) for f in faults):
            late[step.token] = story(step, end, faults)
    return [*late.values(), *(event.what for event in events if event.kind == "wrong")], counts


def story(step: Event, end: Event, faults: list[Event]) -> str:
    """One line about a step that came too late."""
    proof = f"{end.holder} began with" if end.kind == "began" else "the cluster named"
    other = f"token {end.token}" if end.token else "no holder"
    aimed = next((fault.what for fault in faults if fault.token == step.token), "none")
    return (
        f"the {step.what} of {step.holder} continued with token {step.token} of record {step.key}, "
        f"{step.since - end.at:.3f} s after {proof} {other} (fault: {aimed})"
    )
