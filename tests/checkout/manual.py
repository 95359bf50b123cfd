"""Reads the code blocks of the pages that describe the checkout."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGES = ("docs/use/existing-application.md", "docs/use/payments.md")
TEXT = "".join((ROOT / page).read_text() for page in PAGES)


def block(language: str, containing: str) -> str:
    blocks: list[str] = re.findall(rf"(?ms)^```{language}\n(.*?)^```", TEXT)
    (found,) = (code for code in blocks if containing in code)
    return found
