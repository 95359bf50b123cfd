"""Lets a request that runs without the cluster keep its handler from waiting for that cluster."""

from collections.abc import Callable
from contextvars import ContextVar

from tenure._internal.call.delivery import Limits
from tenure.cluster import Cluster
from tenure.errors import Unavailable

is_cut_off: ContextVar[Callable[[Cluster], bool] | None] = ContextVar(
    "tenure_cut_off", default=None
)
"""Set in the handler of a fallback. Tells whether a cluster is in a long outage."""


def refuse_if_cut_off(cluster: Cluster, limits: Limits) -> None:
    """Refuses an acquire that has neither a timeout nor a wait of its own."""
    check = is_cut_off.get()
    if check is not None and limits.queues and not limits.wait and check(cluster):
        raise Unavailable(
            "the cluster has been unreachable for longer than the client's timeout, so a request "
            "on its fallback does not wait for it. Pass a timeout to wait"
        )
