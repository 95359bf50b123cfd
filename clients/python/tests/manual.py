"""The code of the manual's complete setups, and of its test with three sends."""

import re
import textwrap
from pathlib import Path
from types import ModuleType
from typing import Any

README = Path(__file__).parents[1] / "README.md"


def blocks(page: Path, heading: str) -> list[str]:
    section = page.read_text().partition(f"## {heading}\n")[2].partition("\n##")[0]
    return re.findall(r"```py(?:thon)?\n(.*?)```", section, re.DOTALL)


def example(name: str) -> str:
    return (README.parent / "examples" / f"{name}.py").read_text()


def at_step(step: int, code: str) -> str:
    return code if step == 2 else re.sub(r"(?m)^.*# receipts\n", "", code)


def run(code: str, **stand_ins: object) -> Any:
    module = ModuleType("example")
    vars(module).update(stand_ins)
    exec(code, vars(module))
    return module


three_sends = run(example("three_sends"))
DJANGO_SETTINGS, DJANGO_TEST, FASTAPI_TEST = (
    textwrap.dedent(code) for code in re.findall(r"::\n((?:\n|    .*\n)+)", three_sends.__doc__)
)
