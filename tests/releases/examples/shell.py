"""Checks each command of the pages, and runs the procedures that need only one machine."""

import os
import re
import shlex
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any

import yaml

from checkouts import ROOT, released_binary
from examples.released import (
    PAGES,
    Example,
    block_with,
    blocks,
    cluster,
    numbered,
    read,
    run,
    serving,
)
from harness.dev import Dev
from harness.ports import free_address

QUOTED = re.compile(r"'[^']*'|\"[^\"]*\"")
TENURE = re.compile(r"(?<![\w/.=-])tenure ((?:(?! -- )[^|;&)#>`])*)")
# Where a command names a folder or a script of the checkout, and the file that must be there.
PATHS = {
    r"cargo install .*--path (\S+)": "src/main.rs",
    r"pip install \./(clients/\S+)": "pyproject.toml",
    r"npm install \./(clients/\S+)": "package.json",
    r"mvn -f (\S+)": "pom.xml",
    r"-replace \S+=\.\./tenure/(\S+)": "go.mod",
    r"^(scripts/\S+)": "",
}
PROXY = "docs/use/proxy.md"


def lines(page: str) -> Iterator[str]:
    """Each line of shell in a fenced block, in an indented block or between backticks."""
    prose = re.sub(r"(?ms)^```.*?^```", "", read(page))
    code = [*blocks(page, "sh|bash"), *re.findall(r"(?m)(?:^    .*\n)+", prose)]
    code += re.findall(r"(?m)^\$ (.*)", "".join(blocks(page, "console")))
    code += re.findall(r"`([^`\n]+)`", prose)
    for line in "\n".join(code).replace("\\\n", " ").splitlines():
        yield " ".join(line.split())


@cache
def help_of(binary: str, *words: str) -> str:
    return run(binary, *words, "--help", cwd=ROOT)


def subcommand_of(arguments: list[str]) -> list[str]:
    """The leading words that name a subcommand of the release."""
    words: list[str] = []
    for word in arguments:
        listing = help_of(released_binary(), *words).partition("Usage:")[2]
        if "<COMMAND>" not in listing.partition("\n")[0] or not re.search(
            rf"(?m)^  {re.escape(word)}(?<=\w)  ", listing
        ):
            break
        words.append(word)
    return words


def missing_flags(arguments: list[str]) -> set[str]:
    """Reads only the help, because the command may name other machines."""
    if not (words := subcommand_of(arguments)):
        return set()
    listing = help_of(os.environ["TENURE_BIN"], *words)
    offered = re.findall(r"(?m)^ +(-\w\b)?(?:, )?(--[\w-]+)?", listing)
    flags = {it.partition("=")[0] for it in arguments if re.match(r"--?[a-zA-Z]", it)}
    return flags - {flag for pair in offered for flag in pair}


def check_flags(calls: list[str], _: Path) -> None:
    missing = {call: flags for call in calls if (flags := missing_flags(call.split()))}
    assert not missing, f"`tenure` no longer has these flags: {missing}"


def check_path(path: Path, _: Path) -> None:
    assert (ROOT / path).exists(), f"the checkout has no {path}"


def check_chart_value(key: str, _: Path) -> None:
    values: Any = yaml.safe_load((ROOT / "scripts/package/chart/values.yaml").read_text())
    for part in key.split("."):
        assert part in values, f"the chart has no value {key}"
        # An empty table takes any key.
        if not (values := values[part]):
            return


def commands(page: str) -> Iterator[Example]:
    if calls := [it for line in lines(page) for it in TENURE.findall(QUOTED.sub("TEXT", line))]:
        yield Example(f"{page}: flags", partial(check_flags, calls), needs_released_binary=True)
    for line in lines(page):
        for pattern, file in PATHS.items():
            for path in re.findall(pattern, line):
                yield Example(f"{page}: {path}", partial(check_path, Path(path, file)))
        for key in re.findall(r"--set(?:-file|-string)? ([\w.]+)=", line):
            yield Example(f"{page}: helm --set {key}", partial(check_chart_value, key))


def indented(page: str, words: str) -> str:
    [found] = (it for it in re.findall(r"(?m)(?:^    .*\n)+", read(page)) if words in it)
    return str(found)


def run_secured(script: str, folder: Path) -> str:
    """Runs a script as the admin of a secured cluster."""
    binary = os.environ["TENURE_BIN"]
    with Dev(
        binary, "--secure", "--nodes=1", f"--data-dir={folder}/data", log=folder / "log"
    ) as dev:
        access = {f"TENURE_{name.upper()}": dev.ready[name] for name in ("ca", "credential_file")}
        script = f'tenure() {{ {shlex.quote(binary)} "$@"; }}\n{script}'
        access["TENURE_ENDPOINTS"] = dev.nodes[1]["http"]
        return run("bash", "-eo", "pipefail", "-c", script, cwd=folder, **access)


def run_teams(folder: Path) -> None:
    page = "docs/operate/teams.md"
    (folder / "teams.toml").write_text(block_with(page, "toml", "[[quota]]"))
    acquire = "tenure acquire payments/payouts 2026-12 | awk '$1 == \"token\" { print $2 }'"
    stuck = f"tenure abandon payments/payouts 2026-12 --token $({acquire})\n"
    script = indented(page, "tenure apply") + stuck + indented(page, "tenure lease complete")
    assert "complete" in run_secured(f"{script}tenure get payments/payouts 2026-12", folder)


def run_credentials(folder: Path) -> None:
    page = "docs/operate/security.md"
    (folder / "cluster").mkdir()
    script = indented(page, "credential create") + indented(page, "credential rotate")
    for file in ("mail.credential", "cluster/admin.credential"):
        script += f"TENURE_CREDENTIAL_FILE={file} tenure acquire mail {file}\n"
    run_secured(script, folder)


def run_restore_drill(folder: Path) -> None:
    run_secured(
        "tenure run --scope mail --key order-1 -- true\ntenure backup save tenure.backup", folder
    )
    drill, own = indented("docs/operate/backup.md", "--out drill"), free_address()
    drill = drill.replace("127.0.0.1:7601", own).replace("127.0.0.1:7701", free_address())
    prepare, server, check = re.split(r"(?m)^ *tenure (server .*) &$", drill)
    binary = os.environ["TENURE_BIN"]
    bash = ["bash", "-ec", f'tenure() {{ {shlex.quote(binary)} "$@"; }}; eval "$0"']
    run(*bash, prepare, cwd=folder)
    with serving(own, binary, *server.split(), cwd=folder):
        assert "complete" in run(*bash, check, cwd=folder)


def start_proxy(settings: str, folder: Path) -> None:
    """The proxy refuses a file with an unknown or invalid setting."""
    own = {port: free_address() for port in ("8080", "8081", "3000")}
    settings = re.sub(r"127\.0\.0\.1:(\d+)", lambda found: own[found[1]], settings)
    (folder / "proxy.toml").write_text(settings)
    (folder / "stripe.secret").write_text("whsec_1")
    proxy = [os.environ["TENURE_BIN"], "proxy", "--config", "proxy.toml"]
    with (
        cluster(folder) as address,
        serving(own["8080"], *proxy, cwd=folder, TENURE_ENDPOINTS=address),
    ):
        pass


def examples() -> Iterator[Example]:
    # A page may repeat a command.
    yield from {it.name: it for page in PAGES for it in commands(page)}.values()
    yield Example("docs/operate/teams.md", run_teams)
    yield Example("docs/operate/security.md, credentials", run_credentials)
    yield Example("docs/operate/backup.md, restore drill", run_restore_drill)
    for name, settings in numbered("toml", PROXY).items():
        yield Example(name, partial(start_proxy, settings))
