"""A case's cluster, the route from the clients to it, and what happens to both."""

import copy
from contextlib import ExitStack, closing

from harness.cluster import Cluster, Fields
from harness.names import HOSTS, launcher_with_hosts
from harness.network import Network
from harness.nginx import serving
from harness.nodes import QUICK, Nodes
from harness.one_address import gateway_site
from harness.ports import free_address, free_port
from harness.waiting import START_UP, wait_for
from networks.cases import Case

NAME = "tenure.test"
"""Only the drivers' own hosts file has this name."""
STALLS = {"stall": 3.0, "long-stall": 8.0}
RESPONSE_DELAYS = {"far": 0.3, "late-responses": 0.4, "slow-responses": 1.2}
CONNECT_DELAYS = {"slow-connect": 0.8}
SECOND_SITE = """
log_format credentials '$http_authorization';
server {{
  {listen}
  access_log {log} credentials if=$http_authorization;
  return 200 'another application';
}}
"""


def must(nodes: Nodes, method: str, path: str, body: Fields | None = None) -> Fields:
    """Repeats a request to the leader until it succeeds, because elections can come at any time."""

    def attempt() -> Fields:
        nodes.leader()
        return nodes.must(method, path, body)

    return wait_for(attempt, f"{method} {path}", START_UP, ignoring=(OSError, AssertionError))


class Site(ExitStack):
    def __init__(self, binary: str, case: Case) -> None:
        super().__init__()
        self.case = case
        with ExitStack() as stack:
            self.network = stack.enter_context(closing(Network()))
            # Clients with a list follow the leader. The others cannot reach the nodes' addresses.
            self.nodes = Nodes(
                binary,
                fronts=self._link_to if case.route == "list" else "firewalls",
                flags=(*QUICK, f"--hosts={NAME}"),
                secured=case.security == "tls",
                names=[NAME],
            )
            stack.callback(self.nodes.stop)
            self._second_site = self.nodes.folder / "second-site.log"
            self._route(stack)
            self.push(stack.pop_all())

    def _link_to(self, target: str, nodes: set[int]) -> str:
        return self.network.link([target], exempt=nodes).address

    def _route(self, stack: ExitStack) -> None:
        nodes, leader = self.nodes, self.nodes.leader()
        self._order = sorted(nodes.bound, key=lambda it: it != leader)
        if self.case.first == "follower":
            self._order.append(self._order.pop(0))
        self._first_hops = list(nodes.bound[self._order[0]])
        """The targets of the links that a client uses first."""
        self._clients = clients = copy.copy(nodes)
        if self.case.route == "list":
            clients.http, clients.rpc = (
                [nodes.advertised[node][kind] for node in self._order] for kind in (0, 1)
            )
            return
        http, rpc = ([nodes.bound[node][kind] for node in self._order] for kind in (0, 1))
        if self.case.route == "name":
            clients.http, clients.rpc = [self._named(http)], [self._named(rpc)]
        elif self.case.route == "hidden-list":
            clients.http, clients.rpc = (
                [self.network.link([target]).address for target in targets]
                for targets in (http, rpc)
            )
        elif self.case.route == "balancer":
            self._balancer = self.network.link(http)
            clients.http = clients.rpc = [self._balancer.address]
        else:
            clients.http = clients.rpc = [self._gateway(stack)]

    def seen_by(self, subject: str) -> Cluster:
        """The endpoints, the variables and the launcher of a driver, with its own credential."""
        seen = copy.copy(self._clients)
        if self.nodes.secured:
            file = self.nodes.folder / f"{subject}.credential"
            created = must(self.nodes, "POST", "credentials", {"role": "worker:*"})
            file.write_text(created["credential"])
            authority = "gateway" if self.case.route == "gateway" else "cluster"
            ca = self.nodes.folder / authority / "ca.crt"
            seen.variables = {"TENURE_CA": str(ca), "TENURE_CREDENTIAL_FILE": str(file)}
        return seen

    def _named(self, targets: list[str]) -> str:
        """An endpoint whose name has one IP address for each target, in this order."""
        port, hosts = free_port(), HOSTS[: len(targets)]
        for host, target in zip(hosts, targets):
            self.network.link([target], f"{host}:{port}")
        lines = [f"{host} {NAME}" for host in hosts]
        self._clients.launcher = launcher_with_hosts(self.nodes.folder, lines)
        return f"{NAME}:{port}"

    def _gateway(self, stack: ExitStack) -> str:
        """The manual's nginx with two addresses. It routes by Host, and has a default site."""
        addresses, is_secured = [free_address(), free_address()], self.nodes.secured
        site = gateway_site(self.nodes, addresses, NAME)
        listen = "".join(f"listen {it} default_server{' ssl' * is_secured};" for it in addresses)
        site += SECOND_SITE.format(listen=listen, log=self._second_site)
        if is_secured:
            files = f"{self.nodes.folder}/gateway/node-1/node"
            site = f"ssl_certificate {files}.crt; ssl_certificate_key {files}.key;\n{site}"
        stack.enter_context(serving(site, addresses[0]))
        self._first_hops = addresses[:1]
        return f"{'https://' * is_secured}{self._named(addresses)}"

    def has_leaked_credential_of(self, subject: str) -> bool:
        if not (self.nodes.secured and self._second_site.exists()):
            return False
        credential = (self.nodes.folder / f"{subject}.credential").read_text()
        return credential in self._second_site.read_text()

    def impair(self) -> None:
        """Applies the case's delays. A balancer now uses all nodes, beginning with the leader."""
        self.network.connect_delay = CONNECT_DELAYS.get(self.case.network, 0.0)
        self.network.response_delay = RESPONSE_DELAYS.get(self.case.network, 0.0)
        if self.case.route == "balancer":
            # The leader is the node that most events take away.
            self._balancer.rotate(self._order.index(self.nodes.leader()))

    def stall(self) -> None:
        if self.case.network in STALLS:
            is_followed = self.case.route == "list"
            hops = self.nodes.bound[self.nodes.leader()] if is_followed else self._first_hops
            self.network.stall(hops, STALLS[self.case.network])

    def change_leader(self) -> None:
        """Plays the case's event, and waits until the running nodes agree on a leader."""
        nodes, event = self.nodes, self.case.event
        leader = nodes.leader()
        if event in ("transfer", "five-transfers"):
            nodes.transfer()
        elif event == "restart":
            for node in self._order:
                nodes.restart(node)
        if event in ("freeze", "freeze-kill"):
            nodes.freeze(leader)
            nodes.leader()
        if event in ("kill", "freeze-kill"):
            self.network.refuse(nodes.bound[leader])
            nodes.kill(leader)
        nodes.leader()

    def heal(self) -> None:
        """A frozen node continues, and reads the requests that wait in its sockets."""
        self.network.heal()
        self.nodes.heal()
