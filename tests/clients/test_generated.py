"""Plays the generated scenarios of each subject, several at a time."""

import json
import re
import resource
import socket
import textwrap
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import yaml

from generator import cases
from generator.model import Case
from generator.play import GeneratedPlay
from generator.schedule import Call
from harness import waiting
from harness.waiting import Failure
from runner.judge import Fields
from runner.stage import Stage

SAMPLE = 12
"""Cases per wrapper."""
SAMPLE_WITH_OPTIONS = 4
WITH_OPTIONS = pytest.StashKey[bool]()


def scenarios(subject: str, config: pytest.Config) -> Iterator[Fields]:
    option, has_options = config.option, config.stash.get(WITH_OPTIONS, False)
    if option.replay:
        saved = [] if has_options else yaml.safe_load(option.replay.read_text())
        yield from (one for one in saved if one["wrapper"].startswith(f"{subject}/"))
        return
    for wrapper in cases.wrappers(subject):
        if has_options and option.whole:
            calls = cases.with_options(wrapper, option.seed, option.draws)
        elif has_options:
            calls = cases.sample_with_options(wrapper, option.seed, SAMPLE_WITH_OPTIONS)
        elif option.whole:
            calls = cases.calls(wrapper, option.seed, option.pairs)
        else:
            calls = cases.sample(wrapper, option.seed, SAMPLE)
        for call in calls:
            if re.search(option.cases, f"{wrapper} {call.case}"):
                yield cases.scenario(wrapper, call)


def replayable(scenario: Fields, failure: Failure) -> str:
    """YAML for ``--replay``, with the failure as a comment."""
    lines = [f"{name}: {json.dumps(value)}" for name, value in scenario.items() if name != "steps"]
    lines += ["steps:", *(f"  - {json.dumps(step)}" for step in scenario["steps"])]
    comment = textwrap.indent(f"FAILED {scenario['wrapper']} {scenario['name']}: {failure}", "# ")
    return comment + "\n- " + "\n  ".join(lines) + "\n"


def test_generated(stage: Stage, subject: str, request: pytest.FixtureRequest) -> None:
    option, chosen = request.config.option, list(scenarios(subject, request.config))
    if not chosen:
        pytest.skip("no generated case is selected")
    # Clients keep retrying after their cases, so no other test may get their driver or their ports.
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    ports = ExitStack()
    request.addfinalizer(ports.close)
    own = Stage(stage.binary, stage.commands)
    request.addfinalizer(own.stop)

    def play(scenario: Fields) -> str:
        try:
            GeneratedPlay(
                own,
                scenario,
                option.slack or waiting.PATIENCE,
                ports.enter_context(socket.socket()),
            ).run()
        except Failure as failure:
            return replayable(scenario, failure)
        return ""

    # One plain call at a time starts the processes, and loads their code.
    plain = [cases.scenario(w, Call(Case(w.kind), lambda _: True)) for w in cases.wrappers(subject)]
    for failure in filter(None, map(play, plain)):
        pytest.fail(failure, pytrace=False)
    # These start a process or a Tomcat for each case.
    concurrency = 6 if subject in ("run", "proxy", "java-servlet") else 16
    with ThreadPoolExecutor(option.concurrency or (concurrency if option.whole else 3)) as pool:
        failures = list(filter(None, pool.map(play, chosen)))
    request.node.user_properties.append(("generated", len(chosen)))
    if failures:
        pytest.fail(
            "\n".join([f"# {len(failures)} of {len(chosen)} cases", *failures]), pytrace=False
        )


def test_options(stage: Stage, subject: str, request: pytest.FixtureRequest) -> None:
    request.config.stash[WITH_OPTIONS] = True
    try:
        test_generated(stage, subject, request)
    finally:
        del request.config.stash[WITH_OPTIONS]
