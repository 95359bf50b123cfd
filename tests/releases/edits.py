"""Finds the client tests of a release that have since been edited or deleted.

A test counts as edited if its code has changed, or a loop around it, or a definition in its file
that it uses. Comments, whitespace, a move to another file, and a new name for the test or such a
definition do not count. A new name in the library does, because the old one must still work.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ast_grep_py import SgNode, SgRoot

FILES = {
    "go": "clients/go/**/*_test.go",
    "java": "clients/java/tenure-*/src/test/**/*Test.java",
    "python": "clients/python/tests/test_*.py",
    "rust": "crates/client/tests/native/*.rs",
    "typescript": "clients/typescript/tests/*.test.ts",
}
# The syntax node of a test, and a pattern for its text that captures its name.
TESTS = {
    "go": ("function_declaration", r"func (?!TestMain\b)(?P<name>(Test|Example)\w*)"),
    "java": ("method_declaration", r".*?@\w*Test(Factory)?\b.*?(void|Dynamic\w+>) (?P<name>\w+)"),
    "python": ("(function|decorated)_definition", r"(@.*?)?(async )?def (?P<name>test_\w+)"),
    "rust": ("function_item", r"(#.*)?#\[(tokio::)?test\b.*?fn (?P<name>\w+)"),
    "typescript": ("expression_statement", r"""test\(\s*(["'`]?)(?P<name>.+?)\1,"""),
}


@dataclass(frozen=True)
class ClientTest:
    name: str
    text: str
    tokens: tuple[str, ...]
    """Of the test, and of all that it depends on."""


def tokens_of(node: SgNode) -> Iterator[str]:
    if node.is_leaf() or "string" in node.kind():
        yield node.text()
        return
    for child in node.children():
        if "comment" not in child.kind():
            yield from tokens_of(child)


def defined_name(node: SgNode) -> str | None:
    if "import" in node.kind():
        return None
    if name := node.field("name") or node.field("left"):
        return name.text()
    first = next((child for child in node.children() if child.is_named()), None)
    inner = node.field("definition") or node.field("declarator") or first
    return defined_name(inner) if inner else None


def attributes_of(node: SgNode) -> str:
    """Rust's attributes are siblings of their item."""
    before = node.prev()
    is_attribute = before and before.kind() == "attribute_item"
    return attributes_of(before) + before.text() if before and is_attribute else ""


def find_tests(language: str, source: str) -> Iterator[ClientTest]:
    kind, pattern = TESTS[language]
    found: list[tuple[str, SgNode]] = []
    definitions: dict[str | None, list[str]] = {}

    def visit(node: SgNode) -> bool:
        """Returns whether the node is a test or contains one."""
        if re.fullmatch(kind, node.kind()) and (
            match := re.match(pattern, attributes_of(node) + node.text(), re.DOTALL)
        ):
            found.append((match["name"], node))
            return True
        children = node.children()
        others = [child for child in children if not visit(child)]
        if len(others) == len(children):
            return False
        for other in others:
            definitions.setdefault(defined_name(other), []).extend(tokens_of(other))
        return True

    visit(SgRoot(source, language).root())
    for name, node in found:
        tables = [table for outer in node.ancestors() if (table := outer.field("right"))]
        pending = [attributes_of(node), *(it for part in (node, *tables) for it in tokens_of(part))]
        tokens, numbers = list[str](), dict[str, int]()
        while pending:
            token = pending.pop()
            is_member = pending[-1:] in (["."], ["::"])
            if token in definitions and token not in numbers:
                numbers[token] = len(numbers)
                pending += definitions[token]
            if token.strip("\"'`") != name or token in definitions:
                tokens.append(f"#{numbers[token]}" if token in numbers and not is_member else token)
        yield ClientTest(name, node.text(), tuple(tokens))


def edited(language: str, release: Path, today: Path) -> Iterator[tuple[Path, str]]:
    """The file, relative to the checkout, and the name of each such test."""
    old, new = (
        {file.relative_to(root): file.read_text() for file in root.glob(FILES[language])}
        for root in (release, today)
    )
    changed = sorted(file for file in old | new if old.get(file) != new.get(file))
    kept = {test.tokens for file in changed for test in find_tests(language, new.get(file, ""))}
    for file in changed:
        # Go and Java have the tests of their internals in such folders.
        if "internal" not in file.parts:
            tests = find_tests(language, old.get(file, ""))
            yield from ((file, test.name) for test in tests if test.tokens not in kept)
