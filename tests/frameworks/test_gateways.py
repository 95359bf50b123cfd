"""nginx before the cluster, and before the application."""

import pytest

from caller import new_key, post, send
from harness.nginx import nginx
from rig import App


@pytest.mark.without("proxy")
def test_a_response_that_is_too_large_for_the_clusters_gateway_runs_once(app: App) -> None:
    key = new_key()
    first, bare = app.post("/once/large", key), app.post("/bare/large", new_key())
    assert (first.status, first.headers, len(first.body)) == (200, bare.headers, 800_000)
    retry = app.post("/once/large", key)
    assert retry.status == 409
    assert "response_not_kept" in retry.body
    assert app.site.effects(key) == ["ran"]


@pytest.mark.parametrize("handler", ["json", "redirect", "stream"])
def test_behind_nginx_a_request_is_served_as_without_tenure(app: App, handler: str) -> None:
    key = new_key()
    with nginx([app.address]) as front, nginx([app.bare_address]) as bare_front:
        first = post(front, f"/once/{handler}", key)
        assert first == post(bare_front, f"/bare/{handler}", new_key())
        assert post(front, f"/once/{handler}", key) == first.replayed()
    assert app.site.effects(key) == ["ran"]


def test_a_handler_that_outlasts_nginx_runs_once(app: App) -> None:
    key = new_key()
    with nginx([app.address]) as front:
        connection = send(front, "/once/slow", key)
        app.site.await_effect(key)
    connection.close()
    duplicate = app.post("/once/slow", key)
    app.site.let_go(key)
    assert duplicate.status == 409
    app.site.await_ending(key)
    assert app.post("/once/slow", key) == app.post("/bare/json", new_key()).replayed()
    assert app.site.effects(key) == ["ran"]
