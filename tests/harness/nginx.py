"""nginx as a reverse proxy, with its default limits and timeouts."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.cluster import Cluster
from harness.ports import free_address, listens
from harness.processes import Process
from harness.waiting import wait_for

# A client that learns the leader's address would bypass a gateway without TLS.
HIDE_LEADER = "proxy_hide_header X-Tenure-Leader;"
CONFIGURATION = """
{user}
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path temp;
  proxy_temp_path temp;
  fastcgi_temp_path temp;
  scgi_temp_path temp;
  uwsgi_temp_path temp;
  {site}
}}
"""
SITE = """
  upstream servers {{ {servers} }}
  server {{
    listen {listen};
    {directives}
    location / {{
      proxy_pass http://servers;
      proxy_set_header Host $http_host;
    }}
  }}
"""


@contextmanager
def nginx(servers: list[str], directives: str = "") -> Iterator[str]:
    """Gives its address."""
    address = free_address()
    upstream = "".join(f"server {server};" for server in servers)
    with serving(SITE.format(servers=upstream, listen=address, directives=directives), address):
        yield address


@contextmanager
def serving(site: str, address: str) -> Iterator[None]:
    """Runs nginx with these lines in its ``http`` block."""
    # As root it looks up its default user and group, which may not exist.
    configuration = CONFIGURATION.format(user="user root;" if os.geteuid() == 0 else "", site=site)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "nginx.conf").write_text(configuration)
        with Process(["nginx", "-e", "stderr", "-p", folder, "-c", "nginx.conf"]):
            wait_for(lambda: listens(address), "nginx listens")
            yield


class BehindGateway(Cluster):
    """A node whose HTTP API is reached only through nginx."""

    def __init__(self, binary: str, directives: str = "") -> None:
        super().__init__(binary)
        self._stack = ExitStack()
        self._stack.callback(super().stop)
        with self._stack:
            gateway = nginx(self.http, HIDE_LEADER + directives)
            self.http = [self._stack.enter_context(gateway)]
            self._stack = self._stack.pop_all()

    def stop(self) -> None:
        self._stack.close()
