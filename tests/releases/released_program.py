"""Builds a driver or an application of the last release, with that release's own client library.

    released_program.py PROGRAM FOLDER

PROGRAM is a folder of the repository, such as tests/clients/drivers/go. It is built in
FOLDER/PROGRAM, beside FOLDER/clients. Today's PROGRAM must have been built, because the release's
uses the same third-party packages. tests/releases/build builds the Rust driver.
"""

import os
import shutil
import sys
from pathlib import Path

from checkouts import ROOT, output, source_of
from languages import java, typescript

RELEASE = os.environ["TENURE_RELEASE"]


def build_typescript(folder: Path) -> None:
    typescript.install_into(folder, typescript.built(RELEASE))
    # Node.js looks for a linked package's optional dependencies beside the link's target.
    package = folder / "node_modules/tenure"
    package.unlink()
    shutil.copytree(typescript.built(RELEASE), package)
    output(typescript.FAST_TSC, "--noCheck", cwd=folder)


def build_java(folder: Path, todays: Path) -> None:
    class_path = java.with_libraries_of(RELEASE, (todays / "target/classpath.txt").read_text())
    sources = folder / "src/main"
    java.javac(sources.rglob("*.java"), class_path, folder / "target/classes")
    (folder / "target/classpath.txt").write_text(f"{sources}/resources:{class_path}")


def build(program: Path, tree: Path) -> None:
    source, folder = source_of(RELEASE), tree / program
    shutil.copytree(source / program, folder)
    if not (tree / "clients").exists():
        (tree / "clients").symlink_to(source / "clients")
    if (folder / "go.mod").exists():
        name = "app" if program.parent.name == "apps" else "driver"
        # In the source, the path stays the same, and so Go's cache serves the next build.
        output("go", "build", "-o", folder / name, cwd=source / program)
    elif (folder / "tsconfig.json").exists():
        build_typescript(folder)
    elif (folder / "pom.xml").exists():
        build_java(folder, ROOT / program)


if __name__ == "__main__":
    build(Path(sys.argv[1]), Path(sys.argv[2]).resolve())
