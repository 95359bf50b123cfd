"""Runs the blocks of docs/use/java.md and the example application, and compiles the rest."""

import json
import re
import tempfile
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any

import yaml

from checkouts import ROOT
from examples.released import (
    SOURCE,
    STAND_INS,
    Example,
    files,
    numbered,
    read,
    run,
)
from languages.java import QUICK_JVM, QUICK_TOOL, classes, dependencies

CLIENT = "clients/java"
SPRING = "docs/use/spring.md"
QUEUES = "tests/queues/spring"
PROGRAMS = (
    f"{CLIENT}/*/examples/*.java",
    *(f"{QUEUES}/src/main/java/queues/Order{it}.java" for it in ("", "s", "Listener")),
)
# A formatter would delete the imports that only the blocks use, so this is no .java file.
READER = (STAND_INS / "Reader.java.txt").read_text()


@cache
def libraries() -> list[str]:
    """Today's libraries, and all that their tests use."""
    return [*map(str, classes()), *dependencies().split(":")]


def javac(folder: Path, *sources: str | Path) -> None:
    flags = ["-encoding", "UTF-8", "-parameters", "-proc:none", "-nowarn", "-d", str(folder)]
    class_path = [*libraries(), (ROOT / QUEUES / "target/classpath.txt").read_text().strip()]
    run("javac", *QUICK_TOOL, *flags, "-cp", ":".join(class_path), *sources, cwd=folder)


def run_test(test: str, cwd: Path, folder: Path, class_path: list[str]) -> None:
    """Calls the test of one of the release's classes, which uses only the public API."""
    java = ["java", *QUICK_JVM, "-cp", ":".join([str(folder), *class_path])]
    run(*java, STAND_INS / "RunTest.java", test, folder, cwd=cwd)


def run_page(folder: Path) -> None:
    module = SOURCE / CLIENT / "tenure-testing"
    javac(folder, module / "src/test/java/tenure/testing/ManualTest.java")
    run_test("tenure.testing.ManualTest", module, folder, libraries())


def run_application(folder: Path) -> None:
    example = SOURCE / CLIENT / "example"
    javac(folder, *example.glob("src/*/java/**/*.java"))
    # Spring Boot configures each of its modules that it finds, such as security and JPA.
    unwanted = re.compile(
        r"/spring-boot-(?!\d|autoconfigure|web|tomcat|servlet|jackson|http-converter)[^/]*$"
    )
    class_path = [it for it in libraries() if not unwanted.search(it)]
    run_test(
        "example.checkout.CheckoutTest",
        folder,
        folder,
        [f"{example}/src/main/resources", *class_path],
    )


def fragment(name: str, block: str) -> str:
    """A class around a block of spring.md, which has members, statements or only annotations."""
    if block.startswith("for "):
        block = f"void consume() {{\n{block}}}"
    elif block.splitlines()[-1].startswith("@"):
        block += "void pay() {}"
    imports = re.findall(r"(?m)^import .*\n", READER)
    return f"{''.join(imports)}abstract class {name} extends Reader {{\n{block}\n}}\n"


def sources() -> dict[str, tuple[str, str]]:
    """The file name and the code of each example that is only compiled."""
    found = {path: (Path(path).name, read(path)) for path in files(*PROGRAMS)}
    for number, (name, block) in enumerate(numbered("java", SPRING).items()):
        found[name] = (f"Block{number}.java", fragment(f"Block{number}", block))
    return found


@cache
def compile_errors() -> list[str]:
    """One run of javac compiles all sources."""
    with tempfile.TemporaryDirectory() as work:
        code = dict(sources().values())
        for name, text in code.items():
            Path(work, name).write_text(text)
        Path(work, "Reader.java").write_text(READER)
        # Without this policy, a missing import in one file hides the errors in the other files.
        flags = ["-XDshould-stop.ifError=FLOW", "-XDrawDiagnostics", "-Xmaxerrs", "10000"]
        try:
            javac(Path(work), *flags, "Reader.java", *code)
        except AssertionError as failure:
            errors = [it for it in str(failure).splitlines() if ": compiler.err." in it]
            if not errors or any(it.partition(":")[0] not in code for it in errors):
                raise
            return errors
    return []


def check_compiles(file: str, _: Path) -> None:
    errors = [it for it in compile_errors() if it.startswith(f"{file}:")]
    assert not errors, "\n".join(errors)


def keys(settings: dict[str, Any], prefix: str = "") -> Iterator[str]:
    for key, value in settings.items():
        yield from keys(value, f"{prefix}{key}.") if isinstance(value, dict) else [prefix + key]


def check_settings(block: str, _: Path) -> None:
    """Each property must be in the metadata that the starter gives to IDEs."""
    folders = [Path(it) for it in libraries() if not it.endswith(".jar")]
    described = [
        file for it in folders for file in it.glob("META-INF/*configuration-metadata.json")
    ]
    known = {it["name"] for file in described for it in json.loads(file.read_text())["properties"]}
    missing = {key for key in keys(yaml.safe_load(block)) if key.startswith("tenure.")} - known
    assert not missing, f"the starter has no {sorted(missing)}"


def examples() -> Iterator[Example]:
    yield Example("docs/use/java.md", run_page)
    yield Example(f"{CLIENT}/example", run_application, is_slow=True)
    for name, (file, _) in sources().items():
        yield Example(name, partial(check_compiles, file))
    for name, block in numbered("yaml", SPRING).items():
        yield Example(name, partial(check_settings, block))
