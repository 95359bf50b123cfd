"""Compiles Rust programs with rustc, against the crates that cargo has built for this checkout."""

import json
from functools import cache
from pathlib import Path
from typing import Any

from checkouts import ROOT, output, script

LIBRARIES = (".rmeta", ".so")


def metadata(checkout: Path, *flags: str) -> Any:
    manifest = f"--manifest-path={checkout}/Cargo.toml"
    return json.loads(output("cargo", "metadata", "--format-version=1", manifest, *flags))


@cache
def artifacts() -> list[Any]:
    printed = script("build_targets", "--lib", "--message-format=json-render-diagnostics")
    return [it for it in map(json.loads, printed.splitlines()) if "filenames" in it]


@cache
def libraries() -> dict[str, Path]:
    """Each library of today's build. Of several with one name, the one that our crates use."""
    workspace = metadata(ROOT, "--locked", "--filter-platform=host-tuple")
    ours = [
        it for it in workspace["resolve"]["nodes"] if it["id"] in workspace["workspace_members"]
    ]
    direct = {package for node in ours for package in node["dependencies"]}
    # What only build scripts use is not optimized.
    built = sorted(
        artifacts(), key=lambda it: (it["package_id"] in direct, it["profile"]["opt_level"])
    )
    files = [(it["target"]["name"], Path(file)) for it in built for file in it["filenames"]]
    macros = {name: file for name, file in files if file.suffix == ".so"}
    return macros | {name: it.with_suffix(".rlib") for name, it in files if it.suffix == ".rmeta"}


def flags_for(externs: dict[str, Path]) -> list[str]:
    named = [f"--extern={name}={file}" for name, file in externs.items()]
    # Cargo gives each crate its own folder.
    files = (Path(file) for it in artifacts() for file in it["filenames"])
    folders = sorted({f"-Ldependency={it.parent}" for it in files if it.suffix in LIBRARIES})
    return ["--edition=2024", "--cap-lints=allow", *folders, *named]


def compile_program(source: Path, program: Path, *flags: str) -> None:
    """Compiles a program against today's crates."""
    output("rustc", source, "-o", program, *flags, *flags_for(libraries()))
