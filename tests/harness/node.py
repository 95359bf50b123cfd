"""Starts one node of any build, as a process."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from harness.ports import free_address
from harness.processes import Process

Addresses = Mapping[int, tuple[str, str]]
"""The HTTP address and the RPC address of each node, by its ID."""


def free_addresses(count: int) -> dict[int, tuple[str, str]]:
    return {node: (free_address(), free_address()) for node in range(1, count + 1)}


def identity_flags(node: int, addresses: Addresses, data: str | Path) -> list[str]:
    """The ID, the advertised addresses and the data directory of a node."""
    http, rpc = addresses[node]
    return [f"--id={node}", f"--http={http}", f"--rpc={rpc}", f"--data-dir={data}"]


def member_flags(addresses: Addresses, flag: str = "--bootstrap") -> list[str]:
    return [f"{flag}={node}={http},{rpc}" for node, (http, rpc) in addresses.items()]


def start_node(
    binary: str, flags: Sequence[str], *, launcher: Sequence[str] = (), **options: Any
) -> Process:
    """``launcher`` is a command that starts it, and ``options`` are those of ``Process``."""
    return Process([*launcher, binary, "server", *flags], **options)
