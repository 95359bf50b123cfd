"""Measures `tenure proxy` beside the tower layer, and beside nginx as a reverse proxy.

The upstream is an nginx that answers at once, and the load comes from wrk. Each figure is the
median of interleaved rounds.
"""

import argparse
import contextlib
import random
import re
import signal
import statistics
import subprocess
import tempfile
from functools import partial
from pathlib import Path

from harness.dev import Dev
from harness.ports import free_address, listens
from harness.processes import Process
from harness.waiting import wait_for

NGINX = """
daemon off; worker_processes {workers}; pid {name}.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 1000000000;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t;
  uwsgi_temp_path t; scgi_temp_path t;
  upstream service {{ server {upstream}; keepalive 1024; keepalive_requests 1000000000; }}
  server {{ listen {address} backlog=1024; location / {{ {location} }} }}
}}
"""
PASS = 'proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection "";'


class Servers(contextlib.ExitStack):
    def __init__(self, tenure: str, instant: str, folder: Path) -> None:
        super().__init__()
        self.programs, self.folder = (tenure, instant), folder
        self.upstream, self.nginx, self.layer, self.proxy = (free_address() for _ in range(4))

    def start(self) -> None:
        tenure, instant = self.programs
        dev = self.enter_context(Dev(tenure, f"--data-dir={self.folder}/data"))
        nodes = [node["rpc"] for node in dev.nodes.values()]
        self.spawn_nginx("upstream", "1", self.upstream, "return 200 paid;")
        self.spawn_nginx("proxy", "auto", self.nginx, PASS)
        self.spawn(instant, self.layer, *nodes)
        flags = [f"--listen={self.proxy}", f"--upstream=http://{self.upstream}", "--service=bench"]
        flags += ["--single-tenant", f"--endpoints={','.join(nodes)}"]
        self.proxy_pid = self.spawn(tenure, "proxy", *flags).pid
        for address in (self.upstream, self.nginx, self.layer, self.proxy):
            wait_for(partial(listens, address), f"{address} listens")

    def spawn(self, *command: str) -> Process:
        process = Process(command, stdout=subprocess.PIPE, stop_signal=signal.SIGTERM)
        return self.enter_context(process)

    def spawn_nginx(self, name: str, workers: str, address: str, location: str) -> None:
        settings = {"name": name, "workers": workers, "address": address, "location": location}
        (self.folder / name).write_text(NGINX.format(upstream=self.upstream, **settings))
        self.spawn("nginx", "-e", "stderr", "-p", str(self.folder), "-c", name)

    def peak_mib(self) -> float:
        status = Path(f"/proc/{self.proxy_pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024


def load(address: str, seconds: int, connections: int, *, is_covered: bool) -> float:
    """Requests a second."""
    command = [
        "wrk",
        "-t1",
        f"-c{connections}",
        f"-d{seconds}s",
        "--timeout=30s",
        f"http://{address}/",
    ]
    if is_covered:
        command += [
            "-s",
            str(Path(__file__).with_name("keys.lua")),
            "--",
            str(random.getrandbits(40)),
        ]
    printed = subprocess.check_output(command, text=True)
    assert "Non-2xx" not in printed, printed
    assert "Socket errors" not in printed, printed
    return float(re.findall(r"Requests/sec:\s+(\S+)", printed)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tenure")
    parser.add_argument("instant", help="the example of tenure-idempotency")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4)
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        Servers(given.tenure, given.instant, Path(folder)) as servers,
    ):
        servers.start()
        print(
            "| requests | the proxy, a second | beside | a second | ratio |\n|---|---|---|---|---|"
        )
        for title, name, beside, is_covered in [
            ("first ones, with a key", "the tower layer", servers.layer, True),
            ("passing through", "nginx", servers.nginx, False),
        ]:
            rounds = [
                [
                    load(one, given.seconds, 64, is_covered=is_covered)
                    for one in (servers.proxy, beside)
                ]
                for _ in range(given.rounds)
            ]
            ours, theirs = map(statistics.median, zip(*rounds))
            print(f"| {title} | {ours:.0f} | {name} | {theirs:.0f} | {ours / theirs:.2f} |")
        peak = servers.peak_mib()
        load(servers.proxy, 3 * given.seconds, 640, is_covered=True)
        print(f"\nPeak memory: {peak:.0f} MiB at 64 connections, {servers.peak_mib():.0f} at 640.")


if __name__ == "__main__":
    main()
