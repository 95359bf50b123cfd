"""This build offers all that each release has offered, apart from exceptions.txt."""

import os

import pytest

from checkouts import HERE, IS_SHORT, RELEASES, ROOT, source_of
from interface import listing
from languages import go, java, python, rust, typescript

LANGUAGES = {"go": go, "java": java, "python": python, "rust": rust, "typescript": typescript}
# Later releases have all languages, and no exceptions. The Rust crates of the first one speak a
# protocol that no node has any more.
EARLY = {"72cc608": ["python"], "cd82e3d": ["python", "rust", "typescript"]}
PAIRS = [(release, language) for release in RELEASES for language in EARLY.get(release, LANGUAGES)]
LINES = (HERE / "exceptions.txt").read_text().splitlines()
EXCEPTIONS = [line.split(" ", 2) for line in LINES if line and not line.startswith("#")]
# The commands and routes of all releases. The last release has them all, because none may go.
RECORDED = (HERE / "interface.txt").read_text().splitlines()


def test_only_the_early_releases_have_exceptions():
    for release, language, _ in EXCEPTIONS:
        assert language in EARLY.get(release, [])


def test_the_record_of_the_last_release_is_what_its_binary_offers():
    release = os.environ["TENURE_RELEASE"]
    assert listing(source_of(release), os.environ["TENURE_RELEASED_BIN"]) == RECORDED


def test_commands_and_routes_stay():
    gone = set(RECORDED) - set(listing(ROOT, os.environ["TENURE_BIN"]))
    assert not gone, "\n".join(sorted(gone))


@pytest.mark.parametrize(("release", "language"), PAIRS)
def test_types_stay(release, language):
    if IS_SHORT and release != os.environ["TENURE_RELEASE"]:
        pytest.skip("the last release has the types of the earlier ones")
    found = set(LANGUAGES[language].breaks(release))
    excepted = {what for *where, what in EXCEPTIONS if where == [release, language]}
    lines = [f"broken: {what}" for what in sorted(found - excepted)]
    lines += [f"in exceptions.txt, but not broken: {what}" for what in sorted(excepted - found)]
    if lines:
        pytest.fail("\n".join(lines), pytrace=False)
