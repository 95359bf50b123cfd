"""Each kind of response or failure, with each point where the caller can leave. The model of
tests/clients predicts the record, and the application without Tenure gives the response."""

from contextlib import ExitStack, closing

import pytest

from caller import new_key, send
from generator.model import Case, Model
from harness.waiting import wait_for
from rig import LEASE_MS, SCOPE, App

SUCCESSES = ("json", "empty", "redirect", "file", "stream")
FAILURES = {"throw": "throw", "error": "throw", "broken": "break"}
"""Handlers, and what the model calls their ends."""
LEAVES = ("never", "acquiring", "action", "ending")
COMMANDS = {"complete": "complete", "absent": "release", "trace": "abandon"}
each_handler = pytest.mark.parametrize("handler", [*SUCCESSES, *FAILURES])
each_phase = pytest.mark.parametrize("leaves", LEAVES)


@each_handler
@each_phase
def test_the_middleware(stack: ExitStack, app: App, handler: str, leaves: str) -> None:
    play(stack, app, handler, leaves)


@pytest.mark.only("echo", "gin", "chi")
@each_phase
def test_inner_compression(stack: ExitStack, app: App, leaves: str) -> None:
    play(stack, app, "compressed", leaves)


def predicted_record(app: App, handler: str) -> str:
    # The proxy sees only the 5xx that something else has rendered.
    is_blind = app.name == "proxy"
    case = Case("middleware", then=FAILURES.get(handler, "return"))
    [record] = Model(case, lambda need: not (is_blind and need == "see-throw")).records(False)
    return record


def play(stack: ExitStack, app: App, handler: str, leaves: str) -> None:
    site, key, target = app.site, new_key(), f"/once/{handler}?code=503&gated=1"
    record = predicted_record(app, handler)
    stack.callback(site.let_go, key)
    bare = app.post(f"/bare/{handler}?code=503", new_key())

    def retry() -> bool:
        """Whether a request was served, and not refused as a duplicate."""
        runs, answer = len(site.effects(key)), app.post(target, key)
        if answer.status == 409:
            return False
        if handler == "compressed" and "vary" not in bare.headers:
            # chi adds it only when it compresses, as it did for the caller that left.
            answer.headers.pop("vary", None)
        if "idempotent-replayed" in answer.headers:
            assert record == "complete", "a response that the handler did not finish was stored"
            assert answer == bare.replayed()
        else:
            assert len(site.effects(key)) > runs
            # Without Tenure, the first part of a broken body has been sent already.
            assert answer == bare or (handler == "broken" and answer.has_failed)
        return True

    if leaves == "never":
        site.let_go(key)
        assert retry()
    else:
        in_flight = {"acquiring": "acquire", "ending": COMMANDS.get(record)}
        leave(app, target, key, in_flight.get(leaves))
    # The handler of a caller that left early may never have begun.
    wait_for(lambda: site.effects(key) or retry(), "the handler has run")
    if record == "held":
        assert not retry()
        site.cluster.advance(LEASE_MS + 1)
    wait_for(retry, "a retry is served")
    first, *again = site.effects(key)
    assert first == "ran"
    assert set(again) == {"complete": set(), "absent": {"ran"}}.get(record, {"told"})


def leave(app: App, target: str, key: str, command: str | None) -> None:
    """Disconnects while this command is in flight, or else during the handler."""
    site = app.site
    if command:
        on = {"op": command, "scope": SCOPE, "key": key}
        fault = site.cluster.post("test/faults", {"on": on, "do": {"delay_ms": 10}})["id"]
        site.let_go(key)
    encodings = {"Accept-Encoding": "gzip"}
    with closing(send(app.address, target, key, **encodings)):
        if command:
            wait_for(lambda: site.cluster.fired(fault), f"the {command} is held up")
        else:
            site.await_effect(key)
    # After another exchange, the server has had the time to see the disconnect.
    app.post("/bare/json", new_key())
    site.let_go(key)
    site.cluster.advance(10)
