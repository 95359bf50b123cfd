"""One application runs with the last release's libraries and with today's, as during a deploy."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache

import pytest

from caller import new_key, receive, send
from harness import last_release
from rig import App, Site

APPS = "tests/frameworks/apps"
FOLDERS = {
    "spring": "spring",
    **dict.fromkeys(("django", "proxy"), "python"),
    **dict.fromkeys(("express", "fastify"), "typescript"),
    **dict.fromkeys(("echo", "gin", "chi"), "go"),
}
Pair = tuple[App, App]


@pytest.fixture(scope="session")
def released(
    site: Site, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[[str], App]]:
    """Starts the release's application with the release's libraries, or the release's proxy."""
    tree = tmp_path_factory.mktemp("release")

    @cache
    def find(name: str) -> App:
        last_release.build(f"{APPS}/{FOLDERS[name]}", tree)
        return App(stack, site, name, folder=tree / APPS, binary=last_release.binary())

    with ExitStack() as stack:
        yield find


@pytest.fixture(params=["upgrade", "rollback"])
def pair(request: pytest.FixtureRequest, released: Callable[[str], App], app: App) -> Pair:
    """The instance that gets a request, and the instance that gets its retry."""
    old = released(app.name)
    return (old, app) if request.param == "upgrade" else (app, old)


@pytest.mark.parametrize("handler", ["json", "redirect", "stream", "status?code=402"])
def test_a_response_is_replayed_by_the_other_libraries(
    pair: Pair, site: Site, handler: str
) -> None:
    (one, other), key = pair, new_key()
    first = one.post(f"/once/{handler}", key)
    site.await_ending(key)
    assert other.post(f"/once/{handler}", key) == first.replayed()
    assert other.post(f"/once/{handler.partition('?')[0]}?code=200", key).status == 422
    assert site.effects(key) == ["ran"]


def test_a_running_request_is_in_progress_for_the_other_libraries(
    pair: Pair, site: Site, stack: ExitStack
) -> None:
    (one, other), key = pair, new_key()
    stack.callback(site.let_go, key)
    connection = send(one.address, "/once/slow", key)
    site.await_effect(key)
    assert other.post("/once/slow", key).status == 409
    site.let_go(key)
    first = receive(connection)
    site.await_ending(key)
    assert other.post("/once/slow", key) == first.replayed()
    assert site.effects(key) == ["ran"]


def test_the_other_libraries_see_that_a_request_may_have_run(pair: Pair, site: Site) -> None:
    (one, other), key = pair, new_key()
    assert one.post("/once/status?code=408", key).status == 408
    site.await_ending(key)
    assert other.post("/once/status?code=408", key).status == 408
    assert site.effects(key) == ["ran", "told"]


@pytest.mark.only("django", "spring")
def test_a_message_is_done_for_the_other_libraries(pair: Pair, site: Site) -> None:
    key = new_key()
    assert [app.post("/consume", key).body for app in pair] == ["1", "1"]
    assert site.effects(key) == ["ran"]
