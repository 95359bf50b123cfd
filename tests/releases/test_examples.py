"""The examples of the last release's user docs work with today's code.

An example may fail only if UPGRADE_STEPS lists it, and CHANGELOG.md has its step. After a release,
empty that table.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from checkouts import IS_SHORT, ROOT
from examples import book, go, java, python, rust, shell, typescript
from examples.released import Example


@dataclass(frozen=True)
class Step:
    error: str
    """A part of the example's failure. Any other failure is a regression."""
    phrase: str
    """What the newest section of CHANGELOG.md must say under "Action needed"."""


PYTHON_ORDER = "a sequential `once_many` needs `independent=True`"
PYTHON_JOIN = Step("JoinRequired", "`once` and `once_many` raise `JoinRequired`")
PYTHON_ORDER_TYPES = Step('No overload variant of "once_many"', PYTHON_ORDER)
UPGRADE_STEPS: dict[str, Step] = {
    "java: docs/use/java.md": Step(
        "onceMany needs to know whether the order", "`onceMany` needs `Options.independent(true)`"
    ),
    "book: docs/use/keys.md": Step("whether order matters", PYTHON_ORDER),
    "book: docs/use/testing.md, tenure chaos": Step("too few records", "fewer than 20 records"),
    "book: docs/use/receipts.md on postgresql": PYTHON_JOIN,
    "book: docs/use/receipts.md on mysql": PYTHON_JOIN,
    "python: clients/python/README.md, block 3": Step("whether order matters", PYTHON_ORDER),
    "python: clients/python/README.md, block 3, types": PYTHON_ORDER_TYPES,
    "python: clients/python/examples/kafka_orders.py, types": PYTHON_ORDER_TYPES,
    "python: docs/use/keys.md, types": PYTHON_ORDER_TYPES,
    "go: ExampleOnceMany": Step("or WithInOrder()", "`WithInOrder()`"),
}

EXAMPLES = [
    replace(example, name=f"{module.__name__.rpartition('.')[2]}: {example.name}")
    for module in (book, python, typescript, go, java, rust, shell)
    for example in module.examples()
]


def actions_needed(changelog: str) -> str:
    """The steps of the newest release, on one line."""
    newest = re.split(r"(?m)^## ", changelog)[1]
    steps = newest.partition("\n### Action needed\n")[2].partition("\n### ")[0]
    return " ".join(steps.split())


@pytest.mark.usefixtures("databases")
@pytest.mark.parametrize(
    "example",
    [
        pytest.param(it, id=it.name, marks=pytest.mark.costly if it.needs_released_binary else ())
        for it in EXAMPLES
        if not (IS_SHORT and it.is_slow)
    ],
)
def test_example(example: Example, tmp_path: Path) -> None:
    if step := UPGRADE_STEPS.get(example.name):
        with pytest.raises(AssertionError, match=re.escape(step.error)):
            example.check(tmp_path)
    else:
        example.check(tmp_path)


@pytest.mark.parametrize("name", UPGRADE_STEPS)
def test_the_changelog_has_the_step(name: str) -> None:
    assert [it.name for it in EXAMPLES].count(name) == 1
    assert UPGRADE_STEPS[name].phrase in actions_needed((ROOT / "CHANGELOG.md").read_text())


def test_only_the_newest_actions_count() -> None:
    changelog = "# Log\n## 2\n### Action needed\na\nb\n### Added\nc\n## 1\n### Action needed\nd\n"
    assert actions_needed(changelog) == "a b"
    assert actions_needed(changelog.replace("Action needed", "Fixed", 1)) == ""
