"""A lease without a result ends as the table says that all clients share."""

import itertools
import json
from operator import attrgetter
from typing import Any

import pytest

from conftest import PACKAGE
from scripted import ACQUIRED, NOT_FINALIZED, Node, respond
from tenure import Acquire, Acquired, Held, current_lease
from tenure._internal.lease import joining
from tenure._internal.lease.ending import NEVER_MS, Cause
from tenure._internal.lease.hold import Holding

TABLE = json.loads((PACKAGE.parents[1] / "crates/api/tests/endings.json").read_text())
TOOK_OVER = {"token": 6, "holder": "earlier", "acquired_ms": 1}


def matching(entries: str, case: dict[str, Any]) -> list[Any]:
    return [
        entry
        for entry in TABLE[entries]
        if all(case[name] in values for name, values in entry["when"].items())
    ]


def sent_at_the_end(case: dict[str, Any]) -> list[str]:
    """Ends a lease with these inputs, and returns the paths of its requests."""
    node = Node()
    granted = {
        **ACQUIRED,
        "ttl_until_ms": NEVER_MS if case["manual"] else 9000,
        "resumed": case["grant"] == "resumed",
        "took_over": TOOK_OVER if case["grant"] == "took_over" else None,
    }
    node.answers["/v1/acquire"] = lambda: respond(200, granted)
    with node.client() as client:
        grant = client.acquire("s", "k")
        assert isinstance(grant, Acquired)
        on_error = None if case["on_error"] == "unset" else case["on_error"]
        holding = Holding(client._keeper, Acquire("s", "k"), grant, 3600, on_error)
        if case["lock"]:
            holding.use_as_lock(3600)
        if case["receipt"]:
            joining.open_ledger(holding).succeed("", is_pending=False)
        if case["asked"]:
            assert Held(holding).may_have_run == (case["grant"] != "fresh")
        if case["kept"]:
            holding.keep()
        if case["lease"] == "past_max_hold":
            holding.time.limit_hold(0)
        elif case["lease"] == "lost":
            holding.fail_heartbeats()
        client._connections().drive(holding.end(Cause[case["cause"].upper()]))
    return [send.path for send in node.sends[1:]]


def test_every_combination_ends_as_the_table_says() -> None:
    for values in itertools.product(*TABLE["inputs"].values()):
        case = dict(zip(TABLE["inputs"], values))
        if not matching("impossible", case):
            [row] = matching("rows", case)
            ending = row.get("except", {}).get("python", row["ending"])
            expected = [] if ending == "keep" else [f"/v1/{ending}"]
            assert sent_at_the_end(case) == expected, (case, row["why"])


def test_a_refused_abandon_is_logged_and_leaves_the_error_of_the_action(
    caplog: pytest.LogCaptureFixture,
) -> None:
    node = Node()
    node.answers["/v1/abandon"] = lambda: respond(409, NOT_FINALIZED)
    with node.client() as client, pytest.raises(ZeroDivisionError):
        client.once("s", "k", lambda: 1 / 0, on_error="abandon")
    assert [(it.levelname, "finalize it" in it.message) for it in caplog.records] == [
        ("WARNING", True)
    ]


@pytest.mark.parametrize(
    ("look", "path"),
    [(attrgetter("took_over"), "/v1/abandon"), (repr, "/v1/release"), (vars, "/v1/release")],
)
def test_only_an_action_that_asks_leaves_a_trace(look: Any, path: str) -> None:
    node = Node()
    with node.client() as client, pytest.raises(ZeroDivisionError):
        client.once("s", "k", lambda: (look(current_lease()), 1 / 0))
    assert node.sends[-1].path == path
