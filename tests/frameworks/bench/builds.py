"""Builds each framework's application, with today's client or with that of a commit."""

import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from checkouts import ROOT, output, script, source_of
from languages import java, typescript

APPS = ROOT / "tests/frameworks/apps"
Command = list[str | Path]
# Spring Boot would configure these libraries of the starter's tests.
UNWANTED_JARS = re.compile(
    "actuator|boot-health|boot-micrometer|h2|kafka|reactor|security|shedlock|sqlite|test"
)


def clients_of(commit: str | None) -> Path:
    return (ROOT if commit is None else source_of(commit)) / "clients"


def python(commit: str | None) -> Command:
    return ["env", f"PYTHONPATH={APPS}/python:{clients_of(commit)}/python/src", sys.executable]


def fastapi(_: Path, commit: str | None) -> Command:
    return [*python(commit), "-m", "bench_fastapi"]


def django(_: Path, commit: str | None) -> Command:
    flags = ["--no-control-socket", "--threads=4", "--keep-alive=600", "--log-level=warning"]
    return [*python(commit), "-m", "gunicorn", *flags, "bench_django"]


def express(folder: Path, commit: str | None) -> Command:
    script("build_typescript")
    package = typescript.PACKAGE if commit is None else typescript.built(commit)
    typescript.install_into(folder, package)
    if commit is not None:
        # Node.js looks for a linked package's optional dependencies beside the link's target.
        (folder / "node_modules/tenure").unlink()
        shutil.copytree(package, folder / "node_modules/tenure")
    shutil.copy(APPS / "typescript/bench.ts", folder / "bench.mts")
    output(typescript.FAST_TSC, "--noCheck", "--module", "nodenext", "bench.mts", cwd=folder)
    return ["node", folder / "bench.mjs"]


def spring(folder: Path, commit: str | None) -> Command:
    starter = java.classes()[0].parents[2] / "tenure-spring-boot-starter/target"
    listed = (starter / "classpath.txt").read_text().strip().split(":")
    wanted = [it for it in listed if not UNWANTED_JARS.search(Path(it).name)]
    class_path = ":".join([f"{starter}/classes", *wanted])
    if commit is not None:
        class_path = java.with_libraries_of(commit, class_path)
    java.javac([APPS / "spring-bench/Application.java"], class_path, folder)
    class_path = f"{folder}:{APPS}/spring-bench:{class_path}"
    # The optimizing compiler would take minutes to settle, and its work would count as CPU time.
    # The quick compiler needs no profile, but by default it settles only after 1,200 requests.
    flags = [*java.QUICK_JVM, "-XX:CompileThresholdScaling=0.05", "-Xms256m"]
    return ["java", *flags, "-cp", class_path, "tenure.bench.Application"]


def go(folder: Path, commit: str | None) -> Command:
    for name in ("go.mod", "go.sum"):
        shutil.copy(APPS / "go" / name, folder)
    run = ["go", "-C", str(APPS / "go")]
    module = f"-modfile={folder}/go.mod"
    output(*run, "mod", "edit", module, f"-replace=tenure={clients_of(commit)}/go")
    output(*run, "build", module, "-o", folder / "app", "./bench")
    return [folder / "app"]


BUILDS: dict[str, Callable[[Path, str | None], Command]] = {
    build.__name__: build for build in (fastapi, django, express, spring, go)
}
"""Each builds in an empty folder, and returns the command that starts the application."""
