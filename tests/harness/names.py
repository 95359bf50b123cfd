"""Nodes whose addresses share host names. Only drivers in their own mount namespace know these."""

import subprocess
from pathlib import Path

from harness.nodes import QUICK, Nodes

# Resolvers sort by the prefix in common with 127.0.0.1, which is the same for all of these.
HOSTS = ("127.0.0.8", "127.0.0.9", "127.0.0.10")
NO_NODE = "127.0.0.11"
UNSHARE = ("unshare", "--map-root-user", "--mount")


def name_with_first(host: str) -> str:
    """The name that resolves to ``host``, and then to the other nodes."""
    return f"first-{host.rpartition('.')[2]}.tenure.test"


def has_namespaces() -> bool:
    return subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode == 0


def launcher_with_hosts(folder: Path, lines: list[str]) -> tuple[str, ...]:
    """A command prefix for a program whose /etc/hosts also has these lines."""
    hosts = folder / "hosts"
    hosts.write_text("\n".join([Path("/etc/hosts").read_text(), *lines, ""]))
    script = 'mount --bind "$0" /etc/hosts && RESOLV_MULTI=on exec "$@"'
    return (*UNSHARE, "sh", "-c", script, str(hosts))


class NamedNodes(Nodes):
    def __init__(self, binary: str) -> None:
        names = ",".join(map(name_with_first, (*HOSTS, NO_NODE)))
        flags = (*QUICK, f"--hosts={names}")
        super().__init__(binary, fronts="firewalls", hosts=HOSTS, flags=flags)
        lines = [
            f"{host} {name_with_first(first)}"
            for first in (*HOSTS, NO_NODE)
            for host in dict.fromkeys((first, *HOSTS))
        ]
        self.launcher = launcher_with_hosts(self.folder, lines)
