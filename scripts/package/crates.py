"""The crates that are linked into the binary, for `notices` and `sbom`."""

import json
import subprocess
from typing import Any

Json = Any


def metadata() -> Json:
    command = ["cargo", "metadata", "--format-version=1", "--locked"]
    # Crates of other platforms are not in the binary, and no build has fetched them.
    host = ["rustc", "--print=host-tuple"]
    command += ["--filter-platform", subprocess.check_output(host, text=True).strip()]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def is_enabled(node: Json, package: Json, name: str) -> bool:
    """Cargo also lists an optional dependency that a feature only mentions, as in `zstd?/static`."""
    enabled = {it.split("/")[0] for on in node["features"] for it in package["features"][on]}
    return any(
        not it["optional"] or {key := it["rename"] or name, f"dep:{key}"} & enabled
        for it in package["dependencies"]
        if it["name"] == name and it["kind"] is None
    )


def linked() -> list[tuple[Json, list[Json]]]:
    """Each package with its dependencies, the binary's first: not what only builds or tests need."""
    all_of_it = metadata()
    packages = {package["id"]: package for package in all_of_it["packages"]}
    needs = {
        node["id"]: [
            dependency["pkg"]
            for dependency in node["deps"]
            if any(kind["kind"] is None for kind in dependency["dep_kinds"])
            and is_enabled(node, packages[node["id"]], packages[dependency["pkg"]]["name"])
        ]
        for node in all_of_it["resolve"]["nodes"]
    }
    found = [package["id"] for package in packages.values() if package["name"] == "tenure"]
    for package in found:
        found.extend(it for it in needs[package] if it not in found)
    return [(packages[it], [packages[need] for need in needs[it]]) for it in found]
