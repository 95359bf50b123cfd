"""Finds the Go modules of a checkout."""

from __future__ import annotations

from pathlib import Path


def modules(checkout: Path) -> list[Path]:
    """The folders of the libraries, relative to the checkout."""
    folders = [file.parent for file in checkout.glob("clients/go/**/go.mod")]
    return [
        folder.relative_to(checkout)
        for folder in folders
        if folder.name not in ("bench", "interop")
    ]
