"""A first request behaves as without Tenure, and its retry is a replay only if the work is done."""

import hmac
from contextlib import ExitStack

import pytest

from caller import ORDER, Answer, new_key
from rig import LEASE_MS, App, Site

REPLAYED, RUNS, TOLD = ["ran"], ["ran", "ran"], ["ran", "told"]
"""The effects of a request and its retry."""


def as_without(app: App, handler: str, key: str) -> Answer:
    """Sends a first request with and without Tenure, and compares answers and effects."""
    bare_key = new_key()
    bare = app.post(f"/bare/{handler}", bare_key)
    first = app.post(f"/once/{handler}", key)
    assert first == bare
    assert app.site.effects(key) == app.site.effects(bare_key) == ["ran"]
    return first


def retried(app: App, handler: str) -> list[str]:
    """Also sends a retry, and gives the effects of both."""
    key = new_key()
    first = as_without(app, handler, key)
    app.site.await_ending(key)
    retry = app.post(f"/once/{handler}", key)
    effects = app.site.effects(key)
    assert retry == (first.replayed() if effects == REPLAYED else first)
    return effects


def assert_kept(app: App, target: str, key: str, **headers: str) -> None:
    """A retry is refused until the lease has expired. Then it runs, and is told."""
    refusal = app.post(target, key, **headers)
    assert refusal.status == 409
    assert "in_progress" in refusal.body
    app.site.cluster.advance(LEASE_MS + 1)
    assert app.post(target, key, **headers).has_failed
    assert app.site.effects(key) == TOLD


def test_a_final_answer_is_replayed(app: App) -> None:
    assert retried(app, "status?code=402") == REPLAYED


@pytest.mark.parametrize("handler", ["status?code=401", "status?code=429&after=1"])
def test_a_refused_request_runs_again(app: App, handler: str) -> None:
    assert retried(app, handler) == RUNS


@pytest.mark.parametrize("handler", ["status?code=409&after=1", "status?code=408"])
def test_an_answer_that_says_to_try_again_is_not_final(app: App, handler: str) -> None:
    assert retried(app, handler) == TOLD


def test_a_client_error_that_the_framework_renders_is_replayed(app: App) -> None:
    assert retried(app, "error?code=404") == REPLAYED


@pytest.mark.without("django", "proxy")
def test_a_second_answer_does_no_more_harm_than_without_tenure(app: App) -> None:
    assert retried(app, "twice") == REPLAYED
    assert app.is_alive()


@pytest.mark.without("django", "proxy")
def test_an_exception_after_the_answer_never_releases(app: App) -> None:
    assert retried(app, "late") in (REPLAYED, TOLD)


@pytest.mark.without("express")
def test_a_handler_that_does_not_answer(app: App) -> None:
    """Django makes a 500 of it, and the others an empty 200."""
    assert retried(app, "silent") == {"django": RUNS, "proxy": TOLD}.get(app.name, REPLAYED)


@pytest.mark.only("proxy")
def test_a_webhook_whose_worker_dies_is_not_acknowledged(
    stack: ExitStack, site: Site, name: str
) -> None:
    secret = site.folder / "secret"
    secret.write_text(new_key())
    flags = ("--webhook=hmac", "--signature-header=Signature", "--key-header=Idempotency-Key")
    app = App(stack, site, name, proxy=(*flags, f"--secret-file={secret}", "--wait=0s"))
    key, signature = new_key(), hmac.new(secret.read_bytes(), ORDER, "sha256").hexdigest()
    assert app.post("/hooks/die", key, Signature=signature).has_failed
    assert_kept(app, "/hooks/die", key, Signature=signature)


@pytest.mark.only("chi")
def test_the_retry_after_a_timeout_of_the_router_is_told(app: App) -> None:
    assert retried(app, "timeout") == TOLD


@pytest.mark.only("django", "proxy")
def test_the_retry_after_a_timeout_of_gunicorn_is_told(
    stack: ExitStack, site: Site, name: str
) -> None:
    app, key = App(stack, site, name, gunicorn="--timeout=3"), new_key()
    assert app.post("/once/slow", key).has_failed
    # A worker that is slow to exit is killed, and cannot end its lease.
    site.cluster.advance(LEASE_MS + 1)
    site.let_go(key)
    assert app.post("/once/slow", key).status == 201
    assert site.effects(key) == TOLD


@pytest.mark.only("spring")
def test_an_asynchronous_handler_that_timed_out_may_still_run(app: App) -> None:
    key = new_key()
    assert as_without(app, "timeout", key).status == 503
    assert_kept(app, "/once/timeout", key)
