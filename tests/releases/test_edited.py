"""The last release's client tests still pass, even if they have since been edited or deleted."""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from checkouts import RELEASES, ROOT, output, source_of
from edits import FILES, edited, find_tests
from languages import rust, typescript
from selection import why_excluded

DATABASES = ROOT / "tests/databases/run"
BUILT = shutil.ignore_patterns("target", "node_modules", "dist", "build", "*cache", "__pycache__")
# The names of the tests to run, by their file in the release.
Selection = dict[Path, list[str]]


def release() -> Path:
    return source_of(os.environ["TENURE_RELEASE"])


def mixed_client(tree: Path, language: str, *released: str) -> Path:
    """Copies today's client, but takes the paths that match ``released`` from the release."""
    for entry in release().iterdir():
        if entry.name != "clients":
            (tree / entry.name).symlink_to(entry)
    today, old, client = (root / "clients" / language for root in (ROOT, release(), tree))
    shutil.copytree(today, client, ignore=BUILT)
    for pattern in released:
        for file in list(filter(Path.is_file, client.glob(pattern))):
            file.unlink()
        for file in filter(Path.is_file, old.glob(pattern)):
            copy = client / file.relative_to(old)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
    return client


def remove_other_tests(tree: Path, language: str, selection: Selection) -> None:
    """They may use internals that no longer exist. Line numbers stay the same."""
    for file in tree.glob(FILES[language]):
        source = file.read_text()
        for test in find_tests(language, source):
            if test.name not in selection.get(file.relative_to(tree), []):
                source = source.replace(test.text, "\n" * test.text.count("\n"))
        file.write_text(source)


def run_python(tree: Path, selection: Selection) -> None:
    client = mixed_client(tree, "python", "tests/**/*", "examples/**/*", "README.md")
    tests = [f"{tree / file}::{name}" for file, names in selection.items() for name in names]
    output(DATABASES, sys.executable, "-m", "pytest", "--tb=short", *tests, cwd=client)


def run_typescript(tree: Path, selection: Selection) -> None:
    client = mixed_client(tree, "typescript", "tests/**/*", "examples/**/*", "README.md")
    remove_other_tests(tree, "typescript", selection)
    typescript.follow_moves(client / "tests")
    (client / "node_modules").symlink_to(typescript.PACKAGE / "node_modules")
    output("node", "scripts/build.js", cwd=client)
    drop_unused_imports = ["--verbatimModuleSyntax", "false"]
    flags = ["--noCheck", *drop_unused_imports, "--project", "tsconfig.tests.json"]
    output(typescript.FAST_TSC, *flags, cwd=client)
    files = [f"build/tests/{file.stem}.js" for file in selection]
    flags = ["--test", "--test-reporter=spec", "--test-force-exit"]
    output(DATABASES, "node", *flags, *files, cwd=client)


def run_go(tree: Path, selection: Selection) -> None:
    mixed_client(tree, "go", "**/*_test.go")
    for package in sorted({file.parent for file in selection}):
        names = [name for file in selection if file.parent == package for name in selection[file]]
        flags = ["-mod=mod", "-vet=off", "-count=1", f"-run=^({'|'.join(names)})$"]
        output(DATABASES, "go", "test", *flags, cwd=tree / package)


def run_java(tree: Path, selection: Selection) -> None:
    client = mixed_client(tree, "java", "tenure-*/src/test/**/*")
    remove_other_tests(tree, "java", selection)
    modules = ",".join({file.parts[2] for file in selection})
    flags = [f"--file={client}/pom.xml", f"--projects={modules}", "--also-make", "--fail-at-end"]
    maven = 'source scripts/setup && maven "$@"'
    output(DATABASES, "bash", "-c", maven, "bash", *flags, "test")
    output(sys.executable, ROOT / "tests/skips/surefire.py", client)


def run_rust(tree: Path, selection: Selection) -> None:
    crate = release() / "crates/client"
    rust.compile_program(crate / "tests/native/main.rs", tree / "native", "--test")
    tests = [f"{file.stem}::{name}" for file, names in selection.items() for name in names]
    assert f" {len(tests)} passed" in output(tree / "native", "--exact", *tests, cwd=crate)


RUNNERS = {
    "go": run_go,
    "java": run_java,
    "python": run_python,
    "rust": run_rust,
    "typescript": run_typescript,
}


@pytest.mark.parametrize("language", FILES)
def test_the_released_tests_pass(language: str, tmp_path: Path) -> None:
    selection: Selection = {}
    for file, name in edited(language, release(), ROOT):
        if not why_excluded(f"{file.name}: {name}"):
            print(f"{file.name}: {name}")
            selection.setdefault(file, []).append(name)
    if not selection:
        pytest.skip("no test has been edited or deleted")
    RUNNERS[language](tmp_path, selection)


def test_released_typescript_tests_find_their_modules(tmp_path: Path) -> None:
    """A changed import is no edit, so a move alone selects no test that would notice it."""
    for name in RELEASES:
        if (tests := source_of(name) / "crates/client-typescript/tests").exists():
            typescript.follow_moves(shutil.copytree(tests, tmp_path / name))
    sources = "".join(file.read_text() for file in tmp_path.glob("*/*.ts"))
    modules = set(typescript.IMPORTED_MODULE.findall(sources))
    missing = {it for it in modules if not (typescript.PACKAGE / f"src/{it}.ts").exists()}
    assert "index" in modules
    assert not missing, "add them to MOVED in languages/typescript.py"


SAMPLES = {
    "go": "package p\nvar table = 1\nfunc TestA() { f(table) }\nfunc TestB() { f(2) }",
    "java": "class T { int table = 1; @Test void a() { f(table); } @Test void b() { f(2); } }",
    "python": "table = 1\n@each(table)\ndef test_a(): f()\nasync def test_b(): f(2)",
    "rust": "const T: u8 = 1; #[test] fn a() { f!(T) } #[tokio::test] async fn b() { f(2) }",
    "typescript": 'const all = [1]; for (const x of all) { test(`a`, f); } test("b", () => f(2));',
}


@pytest.mark.parametrize("language", FILES)
def test_only_the_edited_tests_are_selected(language: str, tmp_path: Path) -> None:
    def selected(source: str) -> str:
        for side, text in {"old": sample, "new": source}.items():
            file = tmp_path / side / re.sub(r"\*+", side, FILES[language])
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        found = edited(language, tmp_path / "old", tmp_path / "new")
        return "".join(name[-1].lower() for _, name in found)

    sample = SAMPLES[language]
    comment = "#" if language == "python" else "//"
    assert selected(sample.replace("f(2", f"f( {comment} why\n  2")) == ""
    assert selected(sample.replace("1", "3")) == "a"
    assert selected(sample.replace("2", "3")) == "b"
    assert selected("") == "ab"
    assert selected(re.sub(r"\b(TestB|test_b|b|table|all|T)\b", r"\1x", sample)) == ""
    assert selected(sample.replace("f(2", "g(2")) == "b"
