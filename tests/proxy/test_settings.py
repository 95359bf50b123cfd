"""A wrong setting gives one line that names it, and the exit code 2."""

import re
import subprocess
from pathlib import Path

import pytest

from harness.waiting import wait_for
from rig import BINARY

ROOT = Path(__file__).parents[2]
BASE = {"--listen": "127.0.0.1:0", "--upstream": "http://127.0.0.1:1", "--service": "shop"}
SECOND = "[[route]]\nsingle_tenant = true\n" * 2
FILES = {
    "secret": "sk_live_secret\n",
    "empty": "\n",
    "joined": "whsec_awhsec_b\n",
    "typo.toml": "[[route]]\nsingle_tenat = true\n",
    "nobody.toml": "[[route]]\nsingle_tenant = true\n[[route]]\npath = '/a'\n",
    "through.toml": "[[route]]\npass_through = true\nttl = '1h'\n",
    "twice.toml": SECOND,
    "path.toml": f"{SECOND}path = 'pay'\n",
    "lease.toml": f"{SECOND}path = '/a'\nlease = '0s'\n",
    "running.toml": f"{SECOND}path = '/a'\nmax_running = 0\n",
}
WRONG = {
    "": "--principal-header: is required unless",
    "--single-tenant --principal-header X-User": "--single-tenant",
    "--principal-header Authorization": "--principal-header: must not be authorization",
    "--principal-header X:User": "--principal-header",
    "--single-tenant --path pay": "--path",
    "--single-tenant --path /pay/*": "wildcards",
    "--single-tenant --path /pay/{id": "--path",
    "--single-tenant --path /orders/<int:order>/pay": 'write "/orders/{order}/pay"',
    "--single-tenant --path /carts/[id]": 'write "/carts/{id}"',
    r"--single-tenant --path /items/(\d+)/buy$": 'write "/items/{id}/buy"',
    "--single-tenant --path /users/%s": 'write "/users/{id}"',
    "--single-tenant --path /a,/b": "a [[route]] for each",
    "--single-tenant --optional --key-header HTTP_X_KEY": 'write "x-key"',
    "--single-tenant --separate-by Tenure-Token": "is removed",
    "--single-tenant --unstored-locations /{lang}/login": "is matched literally",
    "--webhook hmac --secret-file secret --signature-header X-Shopify-Hmac-Sha256 --key-json /id": (
        "set webhook to shopify"
    ),
    "--single-tenant --unstored-statuses 42": "--unstored-statuses",
    "--single-tenant --unstored-locations /login*": "--unstored-locations",
    "--single-tenant --separate-by Cookie": "--separate-by",
    "--single-tenant --key-header X:Key": "--key-header",
    "--single-tenant --drain-delay soon": "--drain-delay",
    "--config through.toml": "route 1: pass_through: takes only",
    "--single-tenant --methods PSOT": "--methods",
    "--single-tenant --ttl 30M": "--ttl",
    "--single-tenant --lease 0s": "--lease:",
    "--single-tenant --timeout 0s": "--timeout",
    "--single-tenant --max-running 0": "--max-running",
    "--single-tenant --service a:b": "--service",
    "--single-tenant --upstream http://127.0.0.1:1/api": "--upstream: must have no path",
    "--single-tenant --upstream http://user:sk_live@127.0.0.1:1": "--upstream",
    "--single-tenant --listen 8080": "--listen",
    "--single-tenant --secret-file secret": "--secret-file: needs webhook",
    "--single-tenant --tls-cert secret": "--tls-key",
    "--single-tenant --tls-cert secret --tls-key secret": "--tls-cert",
    "--webhook paypal": "--webhook: must be one of",
    "--webhook stripe": "--secret-file",
    "--webhook stripe --secret-file missing": "--secret-file: cannot read missing",
    "--webhook stripe --secret-file secret": "--secret-file",
    "--webhook stripe --secret-file joined": "one secret per line",
    "--webhook stripe --secret-file whsec_sk_live": "not the secret",
    "--webhook github --secret-file empty": "--secret-file: has no secret",
    "--webhook hmac --secret-file secret --signature-header X": "--key-header",
    "--webhook hmac --secret-file secret --signature-header X --key-json id": "--key-json",
    "--config typo.toml": "line 2: unknown field `single_tenat`",
    "--config nobody.toml": "route 2: principal_header",
    "--config twice.toml": 'route 2: path: "/" has two routes',
    "--config path.toml": "route 2: path:",
    "--config lease.toml": "route 2: lease:",
    "--config running.toml": "route 2: max_running:",
    "--config twice.toml --ttl 1h": "route flags cannot be used",
}


@pytest.mark.parametrize(("flags", "named"), WRONG.items())
def test_a_wrong_setting_is_named(tmp_path, flags, named):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    base = [f"{flag}={value}" for flag, value in BASE.items() if flag not in flags]
    command = [BINARY, "proxy", *base, *flags.split()]
    ran = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=30, check=False
    )
    [line] = ran.stderr.splitlines()
    assert (ran.returncode, ran.stdout) == (2, "")
    assert named in line
    assert "sk_live" not in line


SUSPICIOUS = {
    "path = '/orders/$order/pay'": 'write "/orders/{order}/pay"',
    "path = '/c'\nkey_header = 'HTTP_X_KEY'": 'write "x-key"',
    "path = '/g'\nmax_body = 10": "is 10 bytes",
}


def test_a_doubtful_setting_gets_a_warning(start, tmp_path):
    routes = {f"single_tenant = true\n{setting}": hint for setting, hint in SUSPICIOUS.items()}
    signed = "secret_file = 'secret'\nwebhook = "
    routes |= {
        "path = '/typo/search'\npass_through = true": "has no effect",
        f"path = '/h'\n{signed}'hmac'\nsignature_header = 'S'\nkey_json = '/a.id'": 'write "/a/id"',
        f"path = '/i'\n{signed}'stripe'\ntolerance = '300ms'": "below 1s",
    }
    fine = [
        "path = '/v1.2/caf%C3%A9/%5B1%5D/{id}'\nsingle_tenant = true",
        "path = '/c/x'\npass_through = true",
    ]
    (tmp_path / "secret").write_text("whsec_1")
    (tmp_path / "proxy.toml").write_text("".join(f"[[route]]\n{r}\n" for r in [*fine, *routes]))
    proxy = start("--config", tmp_path / "proxy.toml")
    wait_for(lambda: "below 1s" in proxy.log.read_text())
    warnings = [line for line in proxy.log.read_text().splitlines() if "WARN" in line]
    for number, (line, hint) in enumerate(zip(warnings, routes.values(), strict=True), 3):
        assert f"route {number}: " in line
        assert hint in line


def blocks(language):
    return re.findall(
        rf"```{language}\n(.*?)```", (ROOT / "docs/use/proxy.md").read_text(), re.DOTALL
    )


@pytest.mark.parametrize("saved", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_file_of_the_manual_works_however_it_is_saved(start, upstream, tmp_path, saved):
    (tmp_path / "proxy.toml").write_text(blocks("toml")[0].replace("\n", "\r\n"), saved)
    (tmp_path / "stripe.secret").write_text("whsec_1\r\n", saved)
    proxy = start("--config", tmp_path / "proxy.toml")
    assert proxy.post("/hooks/stripe").code == "signature_invalid"
    assert proxy.post("/payments").code == "no_principal"
    assert (proxy.post("/other").status, len(upstream.seen)) == (200, 1)


def test_the_file_for_an_existing_application_works(start, upstream, tmp_path):
    users = {"old": 7, "refreshed": 7, "other": 8}

    def application(exchange):
        user = users.get(exchange.headers["authorization"])
        if user is None:
            return exchange.answer(401, b"log in")
        if exchange.path == "/api/me":
            return exchange.answer(200, b'{"user": {"id": %d}}' % user)
        return exchange.answer(201, b"%d" % len(upstream.seen))

    def post(target, token, key="k"):
        return proxy.post(target, key, headers={"authorization": token})

    upstream.handler = application
    [settings] = (block for block in blocks("toml") if "auth_json" in block)
    (tmp_path / "proxy.toml").write_text(settings.replace("http://127.0.0.1:3000", upstream.url))
    proxy = start("--config", tmp_path / "proxy.toml")

    first, retry, other = (post("/orders", token) for token in users)
    assert [it.replayed for it in (first, retry, other)] == [False, True, False]
    assert first.body == retry.body != other.body
    assert post("/orders", "old", key=None).status == 201
    expired = post("/orders", "expired")
    assert (expired.status, expired.body, upstream.seen[-1].target) == (401, b"log in", "/orders")

    upstream.seen.clear()
    assert [post("/api/login", "old", "login").status for _ in "ab"] == [201, 201]
    assert [it.target for it in upstream.seen] == ["/api/login"] * 2


def test_the_commands_of_the_manual_work(start, upstream, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRIPE_WEBHOOK_SECRET", "whsec_1")
    printed = []
    for line in "".join(blocks("bash")).replace("\\\n", "").splitlines():
        if line.startswith("tenure proxy"):
            own = re.sub(r"--(listen|upstream|service) \S+|#.*", "", line)
            proxy = start(*own.split()[2:])
        elif not line.startswith("tenure dev"):
            command = line.replace("127.0.0.1:8080", proxy.address)
            printed.append(subprocess.check_output(["sh", "-c", command], text=True))
            if line.startswith("curl"):
                printed.append(subprocess.check_output(["sh", "-c", command], text=True))
    assert "idempotent-replayed: true" in printed[1]
    assert "signature_invalid" in printed[-1]
    assert len(upstream.seen) == 1
