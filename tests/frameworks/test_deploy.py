"""Version 2 replaces version 1 behind nginx, while the cluster's leader dies."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from caller import Answer, new_key, post, receive, send
from harness.nginx import nginx
from harness.waiting import START_UP, polls
from rig import App, Site

CONSUMERS = ("django", "spring")


def insist(address: str, target: str, key: str) -> Answer:
    """Retries as a client should."""
    for _ in polls(START_UP):
        answer = post(address, target, key)
        if not (answer.has_failed or "retry-after" in answer.headers):
            break
    assert answer.status == 201
    return answer


def test_each_request_has_one_effect_through_a_deploy(
    stack: ExitStack, tmp_path: Path, name: str
) -> None:
    site = Site(stack, tmp_path, nodes=3)
    old, new = App(stack, site, name, 1), App(stack, site, name, 2)
    front = stack.enter_context(nginx([old.address, f"{new.address} backup"]))
    done, awaited, deserted, message = (new_key() for _ in range(4))
    before = insist(front, "/once/json", done)
    if name in CONSUMERS:
        assert old.post("/consume", message).body == "1"

    connections = {key: send(front, "/once/slow", key) for key in (awaited, deserted)}
    for key in connections:
        stack.callback(site.let_go, key)
        site.await_effect(key)
    connections[deserted].close()

    keys = [new_key() for _ in range(20)]
    with ThreadPoolExecutor(4) as callers:
        answers = callers.map(lambda key: insist(front, "/once/json", key), sorted(keys * 2))
        old.terminate()
        site.cluster.post("test/leader", {"do": "crash", "for_ms": 1000})
        site.let_go(awaited)
        assert receive(connections[awaited]).body == before.body
        site.let_go(deserted)
        old.await_exit()
        bodies = [answer.body for answer in answers]
    assert bodies[::2] == bodies[1::2]

    assert json.loads(insist(front, "/once/json", new_key()).body)["version"] == "2"
    for key, handler in ((done, "json"), (awaited, "slow"), (deserted, "slow")):
        assert insist(front, f"/once/{handler}", key).body == before.body
    for key in (done, awaited, deserted, *keys):
        assert len(site.effects(key)) == 1
    if name in CONSUMERS:
        assert new.post("/consume", message).body == "1", "an old result blocks the consumer"
        assert len(site.effects(message)) == 1
