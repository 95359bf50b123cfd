"""What a build offers to programs, one line for each name.

    interface.py list CHECKOUT BINARY RUSTDOC    prints the lines
    interface.py check CHECKOUT BINARY RUSTDOC   fails if a line of a release is gone

A line has a name, and for an argument its position. Types are left to the clients' own tests.
"""

from __future__ import annotations

import importlib.util
import inspect
import json
import re
import subprocess
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
# The binary is no library, and the benchmarks and checkers are tools of this repository.
RUST_CRATES = "api client idempotency network proxy state_machine storage testing transport"
PYTHON_MODULES = ["", ".asgi", ".idempotency", ".powertools", ".testing", ".wsgi"]
INTERNAL = re.compile(r"tenure:(Async)?Lease\(")
"""Only the client constructs a lease."""


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)


def commands(binary: str, *path: str) -> Iterator[str]:
    """Commands, their flags and their variables, from the help."""
    text, name = output(binary, *path, "--help"), " ".join(["tenure", *path])
    yield f"command {name}"
    for short, long in re.findall(r"(?m)^ {2,6}(?:(-\w), )?(--[\w-]+)", text):
        if long not in ("--help", "--version"):
            yield from (f"command {name} {flag}" for flag in (short, long) if flag)
    yield from (f"command {name} ${found}" for found in re.findall(r"\[env: (\w+)", text))
    listed = "".join(re.findall(r"(?ms)^Commands[ ,\w]*:\n(.*?)^$", text))
    for below in re.findall(r"(?m)^  ([a-z][\w-]*)", listed):
        if below != "help":
            yield from commands(binary, *path, below)


def routes(checkout: Path) -> Iterator[str]:
    """Routes, their parameters, and the fields of their requests and successful answers."""
    api = json.loads((checkout / "crates/api/openapi.json").read_text())

    def resolve(node: Any) -> Any:
        while "$ref" in node:
            _, _, kind, name = node["$ref"].split("/")
            node = api["components"][kind][name]
        return node

    def fields(node: Any) -> Iterator[str]:
        node = resolve(node)
        yield from node.get("properties", {})
        schemas = [body["schema"] for body in node.get("content", {}).values() if "schema" in body]
        for part in schemas + node.get("oneOf", []) + node.get("allOf", []):
            yield from fields(part)

    for path, methods in api["paths"].items():
        for method, route in methods.items():
            name = f"route {method.upper()} {path}"
            yield name
            yield from (f"{name} ?{resolve(it)['name']}" for it in route.get("parameters", []))
            yield from (f"{name} <- {it}" for it in fields(route.get("requestBody", {})))
            yield from (f"{name} -> {it}" for it in fields(route["responses"].get("200", {})))


def python_names(name: str, value: Any) -> Iterator[str]:
    yield name
    is_ours = getattr(value, "__module__", "").startswith("tenure")
    if not is_ours or not (inspect.isroutine(value) or inspect.isclass(value)):
        return
    try:
        parameters = list(inspect.signature(value).parameters.values())
    except ValueError:
        parameters = []
    for position, parameter in enumerate(parameters):
        if parameter.kind in (parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"{name}({parameter.name}=)"
        if parameter.kind is parameter.POSITIONAL_OR_KEYWORD and parameter.name != "self":
            yield f"{name}({position}: {parameter.name})"
    if inspect.isclass(value):
        ours = [base for base in value.__mro__ if base.__module__.startswith("tenure")]
        for member in {member for base in ours for member in vars(base) if member[0] != "_"}:
            yield from python_names(f"{name}.{member}", getattr(value, member, None))


def python(checkout: Path, released: set[str]) -> Iterator[str]:
    sys.path.insert(0, str(checkout / "crates/client-python/src"))
    warnings.simplefilter("ignore", DeprecationWarning)
    for module_name in (f"tenure{suffix}" for suffix in PYTHON_MODULES):
        if importlib.util.find_spec(module_name) is None:
            continue
        module = importlib.import_module(module_name)
        defined = [
            name
            for name, value in vars(module).items()
            if name[0] != "_" and getattr(value, "__module__", None) == module_name
        ]
        # A deprecated alias need not be listed by its module.
        aliases = re.findall(rf"(?m)^python {re.escape(module_name)}:(\w+)$", "\n".join(released))
        for name in {*getattr(module, "__all__", defined), *aliases}:
            if hasattr(module, name):
                yield from python_names(f"python {module_name}:{name}", getattr(module, name))


def typescript(checkout: Path) -> list[str]:
    package = checkout / "crates/client-typescript"
    return output("node", HERE / "exports.mjs", package).splitlines() if package.exists() else []


def rust(rustdoc: Path) -> Iterator[str]:
    """Items and their members, from the pages of rustdoc: its JSON needs a nightly compiler."""
    for crate in filter(Path.exists, (rustdoc / f"tenure_{it}" for it in RUST_CRATES.split())):
        for page in re.findall(
            r'<li><a href="([\w/]+\.\w+\.html)"', (crate / "all.html").read_text()
        ):
            name = f"rust {crate.name}::" + re.sub(r"\w+\.(\w+)\.html", r"\1", page).replace(
                "/", "::"
            )
            yield name
            # What follows the inherent members comes from traits.
            own = re.split(r'id="(?:trait|synthetic)-implementations"', (crate / page).read_text())[
                0
            ]
            members = r'id="(?:variant|structfield|method|tymethod|associatedconstant)\.([\w.]+)"'
            yield from (f"{name}::{it}" for it in re.findall(members, own))


def main(verb: str, checkout: Path, binary: str, rustdoc: Path) -> str | None:
    lists = sorted(HERE.glob("*/interface.txt"))
    released = {line for file in lists for line in file.read_text().splitlines()}
    offered = {*commands(binary), *routes(checkout), *python(checkout, released)}
    offered |= {*typescript(checkout), *rust(rustdoc)}
    offered = {line for line in offered if not INTERNAL.search(line)}
    if verb == "list":
        print("\n".join(sorted(offered)))
        return None
    gone = sorted(released - offered)
    return (
        "\n  ".join(["a release offered these, and this build does not:", *gone]) if gone else None
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), sys.argv[3], Path(sys.argv[4])))
