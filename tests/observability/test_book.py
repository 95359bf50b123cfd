"""Runs the manual's fenced blocks of sh, python and console against a fresh cluster.

Other blocks need several machines or a compiler. tests/cli and the clients' tests run those.
guides.py has the stand-ins and assertions that the Python examples leave out.
"""

import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import guides
from conftest import ROOT
from harness.ports import free_port, listens
from harness.waiting import wait_for

RUNNERS = {"sh": ["bash", "-eo", "pipefail"], "python": [sys.executable]}
BLOCK = re.compile(r"(?ms)^```(sh|python|console)\n(.*?)^```")
ADDRESS = re.compile(r"(?:localhost|127\.0\.0\.1):7([67])0([123])")
TUTORIAL = ROOT / "docs/use/start.md"
PAGES = [ROOT / "README.md", *sorted(set(ROOT.glob("docs/*/*.md")) - {TUTORIAL})]
DATABASE = "postgresql+psycopg://localhost/shop"
DRIVERS = {"postgresql": "psycopg", "mysql": "pymysql"}
REDIS = "redis://localhost"


def cases():
    """A page with SQL runs on each database."""
    for page in PAGES:
        text = page.read_text()
        if DATABASE in text:
            yield pytest.param(page, "postgresql", id=f"{page.name}-postgresql")
            yield pytest.param(page, "mysql", id=f"{page.name}-mysql", marks=pytest.mark.costly)
        elif BLOCK.search(text):
            yield pytest.param(page, None, id=page.name)


def start_redis(cluster):
    port = free_port()
    cluster.start("redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "")
    wait_for(lambda: listens(f"127.0.0.1:{port}"), "Redis listens")
    return f"redis://127.0.0.1:{port}"


def check_transcript(cluster, transcript, stderr=None):
    """Each line after `$ ` is a command. Its output follows, where `…` stands for any text."""
    assignments = ""
    for step in re.split(r"(?m)^\$ ", transcript)[1:]:
        command, _, shown = step.partition("\n")
        streams = {"stdout": subprocess.PIPE, "stderr": stderr}
        script = assignments + command
        # Each command has its own shell, which repeats the earlier assignments.
        if re.match(r"\w+=\$\(", command):
            assignments = script + "\n"
        process = cluster.start(*RUNNERS["sh"], "-c", script, text=True, **streams)
        printed, _ = process.communicate(timeout=120)
        printed = re.sub(r"(?m) +$", "", printed)
        pattern = ".*".join(map(re.escape, shown.strip().split("…")))
        assert re.fullmatch(pattern, printed.strip(), re.DOTALL), f"{command}\n{printed}"


@pytest.mark.parametrize(("page", "dialect"), list(cases()))
def test_the_snippets_run(dev, page, dialect):
    text = page.read_text()
    if page.name == "queues.md":
        # tests/queues runs these, because they need brokers.
        text = re.sub(r"(?ms)^## Recipes$.*?(?=^## )", "", text)
    nodes = 3 if any(node != "1" for _, node in ADDRESS.findall(text)) else 1
    cluster = dev(f"--nodes={nodes}", PYTHONPATH=str(ROOT / "clients/python/src"))
    # The reader's cluster is not new, so an example must not assume its tokens.
    cluster.client.once("earlier", "work", lambda: None)
    ports = {"6": "http", "7": "rpc"}
    text = ADDRESS.sub(lambda found: cluster.nodes[int(found[2])][ports[found[1]]], text)
    if dialect:
        port = os.environ[f"TENURE_TEST_{dialect.upper()}_PORT"]
        url = f"{dialect}+{DRIVERS[dialect]}://tenure@127.0.0.1:{port}/tenure"
        text = text.replace(DATABASE, url)
    if REDIS in text:
        text = text.replace(REDIS, start_redis(cluster))
    # A command that is shown to fail must not pass by succeeding.
    text = text.replace("|| test $? =", "&& exit 1 || test $? =")
    scripts = {}
    for language, code in BLOCK.findall(text):
        scripts[language] = scripts.get(language, "") + code
    check_transcript(cluster, scripts.pop("console", ""))
    for language, script in scripts.items():
        command = [*RUNNERS[language], "-c"]
        is_guide = page.parent in (ROOT, ROOT / "docs/use", ROOT / "docs/reference")
        if language == "python" and is_guide and page.stem in guides.CHECKS:
            command = [sys.executable, guides.__file__, page.stem]
        assert cluster.start(*command, script).wait(120) == 0


def test_each_check_has_its_page():
    """Otherwise a page that is merged or renamed would silently lose its assertions."""
    assert set(guides.CHECKS) <= {page.stem for page in PAGES if BLOCK.search(page.read_text())}


def test_the_pages_that_programs_name_exist():
    search = ["git", "grep", "-ohE", r"docs/\w+/[a-z-]+\.md(#[a-z-]+)?", "--"]
    found = subprocess.check_output([*search, "clients", "crates", "scripts"], cwd=ROOT, text=True)
    named = {path.removeprefix("docs/").replace(".md", "") for path in found.split()}
    for path in named:
        page, _, anchor = path.partition("#")
        headings = re.findall(r"(?m)^#+ (.*)", (ROOT / f"docs/{page}.md").read_text())
        anchors = {re.sub(r"[^\w -]", "", it.lower()).replace(" ", "-") for it in headings}
        assert not anchor or anchor in anchors, path


def edit(folder, language, code):
    """A block of code is a whole file, and begins with its name. A diff replaces a line."""
    if language != "diff":
        (folder / code.split()[1]).write_text(code)
        return
    old, new = (line[1:] for line in code.splitlines())
    (file,) = (file for file in folder.glob("*.py") if old in file.read_text())
    file.write_text(file.read_text().replace(old, new))


def test_the_tutorial_prints_what_it_shows(dev):
    cluster = dev("--nodes=1", PYTHONPATH=str(ROOT / "clients/python/src"))
    cluster.env["PATH"] = f"{Path(sys.executable).parent}:{cluster.env['PATH']}"
    text = TUTORIAL.read_text()
    serve = [*shlex.split(re.search(r"(gunicorn --.*) &", text)[1]), "--no-control-socket"]
    blocks = re.findall(r"(?ms)^```(python|bash|diff|console)\n(.*?)^```", text)
    assert blocks[-1][1].startswith("$ sh crash-test.sh")
    # Requests queue at this socket until a server has loaded the current files.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address, fd = f"127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        server = None
        for language, code in blocks:
            if language != "console":
                if server:
                    server.terminate()
                    server.wait(60)
                server = None
                edit(cluster.folder, language, code)
                continue
            if server is None and "curl" in code:
                server = cluster.start(*serve, f"--bind=fd://{fd}", pass_fds=[fd])
            check_transcript(cluster, code.replace("localhost:8000", address), subprocess.STDOUT)


@pytest.mark.costly
def test_the_tutorials_service_passes_the_manuals_chaos(dev):
    cluster = dev("--nodes=1", PYTHONPATH=str(ROOT / "clients/python/src"))
    cluster.env["PATH"] = f"{Path(sys.executable).parent}:{cluster.env['PATH']}"
    for code in re.findall(r"(?ms)^```python\n(.*?)^```", TUTORIAL.read_text()):
        edit(cluster.folder, "python", code)
    shutil.copy(ROOT / "clients/python/examples/chaos_load.py", cluster.folder)
    page = (ROOT / "docs/use/testing.md").read_text()
    command = re.search(r"tenure chaos .* chaos_load\.py", page)[0]
    shown = "…\n repeated      0\n…\n steals        …\n verdict       valid\n wrong         0"
    check_transcript(cluster, f"$ {command}\n{shown}", subprocess.STDOUT)
