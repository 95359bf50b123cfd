"""Builds the site into a folder, and fails if a link leads nowhere.

Pages keep their paths, so the same links work in the repository and on the site.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pictures
import reference

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]


def links(page):
    """The relative paths to which a page of Markdown links."""
    return re.findall(r"\]\(([^:)#\s]+)[)#]", page.read_text())


def gather(source):
    """Copies the pages and the files to which they link."""
    pages = [ROOT / path for path in links(HERE / "SUMMARY.md") if (ROOT / path).is_file()]
    linked = [(page.parent / path).resolve() for page in pages for path in links(page)]
    for file in filter(Path.is_file, pages + linked):
        copy = source / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    shutil.copy(HERE / "SUMMARY.md", source)


def broken_links(site):
    for page in site.rglob("*.html"):
        main = "".join(re.findall(r"(?s)<main>.*</main>", page.read_text()))
        for link in map(urlsplit, re.findall(r'<(?:a|img) [^>]*(?:href|src)="([^"]+)"', main)):
            target = page.parent / unquote(link.path) if link.path else page
            anchor = f'id="{unquote(link.fragment)}"' if link.fragment else ""
            if not link.scheme and not (
                target.is_file() and anchor.encode() in target.read_bytes()
            ):
                yield f"{page.relative_to(site)}: {link.geturl()} leads nowhere"


def main(folder):
    shutil.rmtree(folder / "src", ignore_errors=True)
    gather(folder / "src")
    shutil.copy(HERE / "book.toml", folder)
    shutil.copy(HERE / "manual.css", folder)
    subprocess.run(["mdbook", "build", folder], check=True)
    stale = [
        f"{file.name} is out of date: run pictures.py"
        for file, text in pictures.files()
        if file.read_text() != text
    ]
    if reference.PAGE.read_text() != reference.page():
        stale.append("docs/reference/http.md is out of date: run python3 docs/site/reference.py")
    return "\n".join([*broken_links(folder / "site"), *stale]) or None


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
