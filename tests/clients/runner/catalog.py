"""Reads subjects and scenarios, and says which scenario is played with which wrapper."""

import itertools
import json
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from runner.judge import Fields

ROOT = Path(__file__).parent.parent
TABLES = ROOT / "../../crates/api/tests"
ALL = ("once", "lease", "once_many", "powertools", "middleware", "run")
"""The wrappers that store a result."""
KINDS = (*ALL, "lock", "consume")
VARIABLES: Fields = {"large": f'"{"x" * 900_000}"', "too_large": f'"{"x" * 2 * 1024 * 1024}"'}
VARIABLES |= {"10 kB": "0123456789" * 1000, "200 kB": "0123456789" * 20_000}
VARIABLES |= {"longest key": "😀" * 255, "10 kB of JSON": f'"{"x" * 10_000}"'}
VARIABLES |= {"1 MB": "x" * 1_000_000, "3 MB": "x" * 3_000_000}
VARIABLES |= {"1501 keys": [f"k{number}" for number in range(1501)]}
FIELDS = {"name", "wrappers", "needs", "lacks", "cases", "each", "steps"}
FIELDS |= {"cluster", "client", "serve", "across", "databases", "play", "each_case", "table"}


@dataclass(frozen=True)
class Wrapper:
    """A wrapper of one subject. The name of a middleware is its framework."""

    subject: str
    name: str

    @property
    def kind(self) -> str:
        return self.name if self.name in KINDS else "middleware"

    def __str__(self) -> str:
        return f"{self.subject}/{self.name}"


class Target(NamedTuple):
    """A database, and the library that reaches it. The user decides the isolation level."""

    through: str
    dialect: str
    user: str


@dataclass(frozen=True)
class Trial:
    """One case of a scenario, with one wrapper."""

    name: str
    case: str
    """The file, the scenario and the case, without the players."""
    scenario: Fields
    wrapper: Wrapper
    other: Wrapper
    """Serves the steps that have ``by``."""
    excuse: str | None
    """Why the subject cannot play it."""
    targets: tuple[Target, ...] = ()

    def traits(self) -> set[Hashable]:
        """What the sample of a short run covers: each scenario and each wrapper, and for each
        subject, each file of scenarios and each of its databases."""
        subject, file = self.wrapper.subject, self.case.partition(":")[0]
        name = self.case if "each_case" in self.scenario else self.scenario["name"]
        return {
            ("scenario", file, name),
            ("wrapper", self.wrapper),
            ("file", file, subject),
            *(("database", subject, target) for target in self.targets),
        }


def _load(path: Path) -> Any:
    return yaml.load(path.read_text(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))


SUBJECTS: dict[str, Fields] = _load(ROOT / "subjects.yaml")


def trials(subjects: list[str]) -> Iterator[Trial]:
    wrappers = [wrapper for subject in subjects for wrapper in wrappers_of(subject)]
    cases = [
        (f"{path.stem}: {name}", case)
        for path in sorted((ROOT / "scenarios").glob("*.yaml"))
        for scenario in _load(path)
        for name, case in _cases(scenario)
    ]
    for wrapper, (name, case) in itertools.product(wrappers, cases):
        if wrapper.kind not in _kinds(case["wrappers"], wrapper.subject):
            continue
        if "lacks" in case and not excuse_of(wrapper, [case["lacks"]]):
            continue
        for other in _others(wrapper, wrappers) if case.get("across") else [wrapper]:
            needs = case.get("needs", [])
            title = f"{wrapper}{'' if other == wrapper else f' and {other}'} {name}"
            excuse = excuse_of(wrapper, needs) or excuse_of(other, needs)
            if "databases" not in case:
                yield Trial(title, name, case, wrapper, other, excuse)
                continue
            for group in _target_groups(case, wrapper, other):
                label = " ".join(group[0]) if len(group) == 1 else "all databases"
                yield Trial(f"{title}, {label}", name, case, wrapper, other, excuse, group)


def _kinds(named: str | list[str], subject: str) -> Sequence[str]:
    if named == "one":
        is_library = not excuse_of(Wrapper(subject, "once"), [])
        return ("once", "run") if is_library else ("middleware",)
    return ALL if named == "all" else named


def targets(wrapper: Wrapper) -> list[Target]:
    return [
        Target(through, dialect, user)
        for through, dialects in SUBJECTS[wrapper.subject].get("databases", {}).items()
        for dialect in dialects
        for user in ("tenure", "serial")
    ]


def _target_groups(case: Fields, wrapper: Wrapper, other: Wrapper) -> list[tuple[Target, ...]]:
    """The targets of each trial of a case."""
    shared = {target.dialect for target in targets(other)}
    found = [target for target in targets(wrapper) if target.dialect in shared]
    joining = SUBJECTS[wrapper.subject].get("joins", [])
    if {"joins", "bare-connection"} & set(case["needs"]):
        found = [one for one in found if (one.through in joining) == ("joins" in case["needs"])]
    groups: dict[str, list[tuple[Target, ...]]] = {
        "together": [tuple(found)] if found else [],
        "all": [(one,) for one in found],
        "dialects": [(one,) for one in found if one.user == "tenure"],
        "one": [(one,) for one in found[:1]],
    }
    return groups[case["databases"]]


def wrappers_of(subject: str) -> list[Wrapper]:
    """A driver has every wrapper, unless its ``cannot`` says why not."""
    if subject == "run":
        return [Wrapper(subject, "run"), Wrapper(subject, "lock")]
    names = [kind for kind in KINDS if kind not in ("middleware", "run")]
    names += SUBJECTS[subject].get("frameworks") or ["middleware"]
    return [Wrapper(subject, name) for name in names]


def _others(wrapper: Wrapper, wrappers: list[Wrapper]) -> list[Wrapper]:
    """The first wrapper of this kind in each other language. The wrappers of one language share
    their codec, so only the first of them is paired."""
    first: dict[str, Wrapper] = {}
    for other in wrappers:
        if other.kind == wrapper.kind and not excuse_of(other, []):
            first.setdefault(SUBJECTS[other.subject]["language"], other)
    is_first = first.pop(SUBJECTS[wrapper.subject]["language"], None) == wrapper
    return list(first.values()) if is_first else []


def excuse_of(wrapper: Wrapper, needs: list[str]) -> str | None:
    cannot = SUBJECTS[wrapper.subject].get("cannot", {})
    places = ("", f"{wrapper.kind}/", f"{wrapper.name}/")
    for what in [wrapper.kind, *(place + need for need in needs for place in places)]:
        if what in cannot:
            return f"{wrapper.subject} cannot {what}: {cannot[what]}"
    return None


def _cases(scenario: Fields) -> Iterator[tuple[str, Fields]]:
    """The scenario for each of its ``cases``, and each combination of the values in ``each``."""
    assert scenario.keys() <= FIELDS, f"{scenario['name']}: {scenario.keys() - FIELDS}"
    each, cases = scenario.get("each", {}), scenario.get("cases", {"": {}})
    if table := scenario.get("table"):
        rows = json.loads((TABLES / table["file"]).read_text())[table["rows"]]
        cases = {row["name"]: row for row in rows}
    for label, case in cases.items():
        for values in itertools.product(*each.values()):
            variables = VARIABLES | case | dict(zip(each, values))
            filled = _fill({**scenario, "cases": None}, variables)
            filled["needs"] = filled.get("needs", []) + case.get("needs", [])
            filled["needs"] += ["hooks"] if "hooks" in filled.get("serve", {}) else []
            filled |= {name: case[name] for name in ("wrappers", "lacks") if name in case}
            parts = (scenario["name"], label, *values)
            yield ", ".join(str(part) for part in parts if part != ""), filled


def _fill(value: Any, variables: Fields) -> Any:
    if isinstance(value, dict):
        return {name: _fill(member, variables) for name, member in value.items()}
    if isinstance(value, list):
        return [_fill(member, variables) for member in value]
    if isinstance(value, str) and value.startswith("$"):
        return _fill(variables[value[1:]], variables)
    return value
