"""The examples of "Call an idempotent API", against the real middleware and a dead worker's lease.

Each example gets a clock that only its own pauses advance. It posts once per key in its arguments,
and prints the result and how long it has paused.
"""

import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from wsgiref.simple_server import make_server

import pytest

from harness.waiting import START_UP
from rig import SCOPE, Site
from tenure import Client
from tenure.wsgi import Environ, Idempotency, Options, Start

HERE = Path(__file__).parent
PAGE = HERE / "../../docs/use/calling.md"
JAVASCRIPT_EXAMPLE = HERE / "../../clients/typescript/examples/caller.mjs"
GO_EXAMPLE = HERE / "../../clients/go/interop/caller/post.go"
# TENURE_APPS selects each caller with the applications in its language.
CALLERS = {
    "Fetch": "express|fastify",
    "Axios": "express|fastify",
    "requests": "django",
    "go": "echo|gin|chi",
}
APPS = os.environ.get("TENURE_APPS")
# The first response of these cases has this status, and no Retry-After.
REFUSALS = {"gateway": 503, "timeout": 408, "early": 425, "limited": 429}

JAVASCRIPT = """
let paused;
const Date = { now: () => paused };
const setTimeout = (resolve, ms) => resolve((paused += ms));
const [url, ...keys] = process.argv.slice(1);
for (const key of keys) {
  paused = 0;
  const result = await post(url, key, { item: 7 }).then(
    async (it) => `${it.status} ${it.data ?? (await it.text())}`,
    (error) => error.message,
  );
  console.log(`${result} ${paused / 1000}`);
}
"""
PYTHON = """
import sys, types
for key in sys.argv[2:]:
    pauses = []
    time = types.SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    try:
        response = post(sys.argv[1], key, {"item": 7})
        print(response.status_code, response.text, sum(pauses))
    except TimeoutError as error:
        print(error, sum(pauses))
"""
GO = """
var clock time.Time
func skip(pause time.Duration) <-chan time.Time { clock = clock.Add(pause); return time.After(0) }
func main() {
    for _, key := range os.Args[2:] {
        clock = time.Unix(0, 0)
        status, body, err := Post(context.Background(), os.Args[1], key, []byte(`{"item":7}`))
        if err != nil {
            fmt.Println(err, clock.Unix())
        } else {
            fmt.Println(status, string(body), clock.Unix())
        }
    }
}
"""


def command_of(caller: str, folder: Path) -> list[str]:
    blocks = dict(re.findall(r"(?s)```(\w+)\n(.*?)```", PAGE.read_text()))
    if caller == "requests":
        return [sys.executable, "-c", blocks["py"] + PYTHON]
    if caller != "go":
        code = f"{JAVASCRIPT_EXAMPLE.read_text()}const post = postWith{caller};{JAVASCRIPT}"
        return ["node", "--input-type=module", "--eval", code]
    code = GO_EXAMPLE.read_text().replace("package caller", 'package main; import ("fmt"; "os")')
    code = code.replace("time.Now()", "clock").replace("time.After(", "skip(")
    (folder / "main.go").write_text(code + GO)
    subprocess.run(["go", "build", "-o", "main", "main.go"], cwd=folder, check=True)
    return [str(folder / "main")]


class Api:
    """The beginning of a request's key says what goes wrong."""

    def __init__(self, site: Site, client: Client) -> None:
        self._site, self._client = site, client
        self._once = Idempotency(self._run, client, "shop", lambda _: "ada", Options(retry_after=2))
        self._seen: set[str] = set()
        self.runs: list[str] = []

    def _run(self, environ: Environ, start: Start) -> Iterable[bytes]:
        assert environ["wsgi.input"].read().replace(b" ", b"") == b'{"item":7}'
        self.runs.append(case := environ["HTTP_IDEMPOTENCY_KEY"].partition("-")[0])
        status = {"conflict": "409 Conflict", "accepted": "202 Accepted"}.get(case, "201 Created")
        poll = [("Retry-After", "50")] if case == "accepted" else []
        start(status, [("Content-Length", "4"), *poll])
        return [b"done"]

    def __call__(self, environ: Environ, start: Start) -> Iterable[bytes]:
        key = environ["HTTP_IDEMPOTENCY_KEY"]
        case, is_first = key.partition("-")[0], key not in self._seen
        self._seen.add(key)
        if case == "outage" or (case in REFUSALS and is_first):
            environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
            headers = [("Retry-After", "50")] if case == "outage" else []
            start(f"{REFUSALS.get(case, 503)} Refused", headers)
            return []
        if case == "crash" and is_first:
            self._client.acquire(SCOPE, key, lease=31)
        elif case == "crash":
            self._site.cluster.advance(2000)
        body = b"".join(self._once(environ, start))
        return [body[:2] if case == "cut" and is_first else body]


@pytest.mark.xdist_group("django")
@pytest.mark.parametrize(
    "caller", [caller for caller, apps in CALLERS.items() if not APPS or re.search(apps, APPS)]
)
def test_a_caller_retries_with_its_key(
    caller: str, site: Site, stack: ExitStack, tmp_path: Path
) -> None:
    api = Api(site, stack.enter_context(Client(site.cluster.http)))
    server = stack.enter_context(make_server("127.0.0.1", 0, api))
    threading.Thread(target=server.serve_forever, args=[0.01]).start()
    stack.callback(server.shutdown)
    expected = {
        "crash": "201 done 31",
        "cut": "201 done 5",
        **dict.fromkeys(REFUSALS, "201 done 5"),
        "conflict": "409 done 0",
        "accepted": "202 done 0",
        "outage": "outcome unknown 100",
    }
    command = [*command_of(caller, tmp_path), f"http://127.0.0.1:{server.server_port}/"]
    command += [f"{case}-{caller}" for case in expected]
    printed = subprocess.check_output(command, cwd=HERE / "callers", text=True, timeout=START_UP)
    assert dict(zip(expected, printed.splitlines())) == expected
    assert api.runs == ["crash", "cut", *REFUSALS, "conflict", "accepted"]
