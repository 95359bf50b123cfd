"""Compiles Java programs, and the libraries of today or of a release."""

from collections.abc import Iterable
from functools import cache
from pathlib import Path

from checkouts import ROOT, cached, output, script, source_of

QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
QUICK_TOOL = [f"-J{flag}" for flag in QUICK_JVM]


@cache
def classes() -> list[Path]:
    """Builds today's libraries, and returns the folders of their classes."""
    script("build_java")
    return sorted(ROOT.glob("clients/java/tenure-*/target/classes"))


def dependencies() -> str:
    """The class path of today's libraries and of their tests, without the libraries. They must
    have been built."""
    files = sorted(ROOT.glob("clients/java/tenure-*/target/classpath.txt"))
    listed = ":".join(file.read_text() for file in files).split(":")
    return ":".join(dict.fromkeys(entry for entry in listed if entry.endswith(".jar")))


def javac(sources: Iterable[Path], class_path: str, folder: Path) -> None:
    flags = ["-encoding", "UTF-8", "-parameters", "-proc:none", "-nowarn", "-cp", class_path]
    output("javac", *QUICK_TOOL, *flags, "-d", folder, *sources)


def classes_of(release: str) -> Path:
    sources = source_of(release).glob("clients/java/tenure-*/src/main/java/**/*.java")
    return cached(f"{release}/java", lambda folder: javac(sources, dependencies(), folder))


def with_libraries_of(release: str, class_path: str) -> str:
    """Replaces today's libraries in a class path."""
    # Another module's resources could name a service whose dependencies are not on this path.
    modules = source_of(release).glob("clients/java/tenure-*")
    resources = [it / "src/main/resources" for it in modules if f"/{it.name}/" in class_path]
    others = [it for it in class_path.split(":") if not Path(it).name.startswith("tenure-")]
    jars = [it for it in others if it.endswith(".jar")]
    return ":".join([str(classes_of(release)), *map(str, resources), *jars])
