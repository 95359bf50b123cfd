"""Every snippet of the book's own pages runs. The other pages have tests beside them."""

import re
import sys

import pytest

from conftest import ROOT

PAGES = [page for page in sorted((ROOT / "docs/use").glob("*.md")) if "```" in page.read_text()]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_snippets_run(dev, page):
    cluster = dev("--nodes=1", PYTHONPATH=str(ROOT / "clients/python/src"))
    text = page.read_text().replace("localhost:7601", cluster.nodes[1]["http"])
    scripts = {}
    for language, code in re.findall(r"(?ms)^```(\w*)\n(.*?)^```", text):
        scripts[language] = scripts.get(language, "") + code
    runners = {"sh": ["bash", "-eo", "pipefail"], "python": [sys.executable]}
    for language, script in scripts.items():
        assert cluster.start(*runners[language], "-c", script).wait(120) == 0
