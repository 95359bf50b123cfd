"""Real nodes that clients reach only through nginx, which has the lines of the manual."""

import re
from collections.abc import Sequence
from pathlib import Path

from harness.nginx import serving
from harness.nodes import STEADY, Nodes
from harness.ports import free_address
from harness.waiting import START_UP, polls

MANUAL = Path(__file__).resolve().parents[2] / "docs/operate/gateway.md"


def with_addresses(lines: str, nodes: Nodes) -> str:
    """The manual's lines, with the addresses of these nodes and without those of others."""
    for node, (http, _) in nodes.bound.items():
        lines = lines.replace(f"10.0.0.{node}:7601", http)
    return re.sub(r".* 10\.0\.0\..*\n", "", lines)


def gateway_site(nodes: Nodes, addresses: Sequence[str], name: str | None = None) -> str:
    """The manual's lines for nginx, listening at these addresses, optionally with another server
    name. For secured nodes, it writes a certificate from another CA to their folder ``gateway``."""
    site, secure = re.findall(r"```nginx\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    if nodes.secured:
        flags = ["--node=1=localhost:1,localhost:2", *([f"--host={name}"] if name else [])]
        nodes.run("init", "--out=gateway", *flags).check_returncode()
        secure = secure.replace("/etc/nginx/gateway", f"{nodes.folder}/gateway/node-1/node")
        secure = secure.replace("/etc/nginx/tenure-", f"{nodes.folder}/cluster/")
        site = re.sub(r"listen 80;(\s+location .*)+", secure, site)
    if name:
        site = re.sub(r"server_name .*;", f"server_name {name};", site)
    listen = " ".join(rf"listen {address}\1" for address in addresses)
    return re.sub(r"listen \d+(.*;)", listen, with_addresses(site, nodes))


class OneAddress(Nodes):
    def __init__(
        self,
        binary: str,
        nodes: int = 1,
        *,
        secured: bool = False,
        directives: str = "",
        flags: Sequence[str] = STEADY,
    ) -> None:
        super().__init__(binary, nodes, fronts="firewalls", flags=flags, secured=secured)
        with self._stack:
            self._start_nginx(directives)
            health = (self.run("cluster", "health") for _ in polls(START_UP))
            assert any(ended.returncode == 0 for ended in health), "the cluster is not healthy"
            self._stack = self._stack.pop_all()

    def _start_nginx(self, directives: str) -> None:
        address = endpoint = free_address()
        self.unnamed = address.replace("127.0.0.1", "127.0.0.2")
        """Another address of nginx, which its certificate lacks."""
        site = gateway_site(self, [address, self.unnamed])
        if self.secured:
            endpoint = address.replace("127.0.0.1", "https://localhost")
            self.environment["TENURE_CA"] = f"{self.folder}/gateway/ca.crt"
            self.environment["TENURE_CREDENTIAL_FILE"] = f"{self.folder}/cluster/admin.credential"
        self._stack.enter_context(serving(directives + site, address))
        self.http = self.rpc = [address]
        self.gateway = address
        self.environment["TENURE_ENDPOINTS"] = endpoint
