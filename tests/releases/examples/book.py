"""The pages' blocks of Python, sh and console, which the release's own test_book.py runs.

That test has the stand-ins and assertions for each page, and uses no private module of the library.
"""

import shutil
import sys
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path

from checkouts import ROOT, script
from examples.released import PAGES, SOURCE, Example, blocks, read, run

TUTORIAL = "docs/use/start.md"
# A short run only checks their types.
SLOW_PAGES = ("docs/use/agents.md", "docs/use/locks.md", "docs/use/queues.md")
DATABASE = "postgresql+psycopg://localhost/shop"
NEEDED = ("docs", "tests/harness", "tests/observability", "clients/python/examples")
MOVED_TO_HELP = (
    "not covered: calls to other APIs: add --api\n…\n"
    "not covered: effects that no --count or --api sees\n"
)
"""The tutorial's transcript shows these limits of every run. The changelog names the change."""


@cache
def search_path() -> str:
    unpack = "unpack_command curl curl; unpack_command redis-server redis-server"
    return script("eval", f"{unpack}; printenv PATH").splitlines()[-1]


def run_test(test: str, tree: Path) -> None:
    for folder in NEEDED:
        shutil.copytree(SOURCE / folder, tree / folder)
    for file in ("README.md", "tests/pyproject.toml"):
        shutil.copy(SOURCE / file, tree / file)
    (tree / TUTORIAL).write_text(read(TUTORIAL).replace(MOVED_TO_HELP, ""))
    (tree / "clients/python/src").symlink_to(ROOT / "clients/python/src")
    pytest = [sys.executable, "-m", "pytest", f"--basetemp={tree}/tmp", f"test_book.py::{test}"]
    run(*pytest, cwd=tree / "tests/observability", PATH=search_path())


def examples() -> Iterator[Example]:
    for page in PAGES:
        if page == TUTORIAL or page.startswith("clients/") or not blocks(page, "python|sh|console"):
            continue
        dialects = ("-postgresql", "-mysql") if DATABASE in read(page) else ("",)
        for dialect in dialects:
            test = f"test_the_snippets_run[{Path(page).name}{dialect}]"
            name = page + dialect.replace("-", " on ")
            is_slow = dialect == "-mysql" or page in SLOW_PAGES
            yield Example(name, partial(run_test, test), is_slow)
    tutorial = partial(run_test, "test_the_tutorial_prints_what_it_shows")
    yield Example(TUTORIAL, tutorial, is_slow=True)
    chaos = partial(run_test, "test_the_tutorials_service_passes_the_manuals_chaos")
    yield Example("docs/use/testing.md, tenure chaos", chaos, is_slow=True)
