"""The rules for connections that threads and asyncio share.

The first request on each connection asks the node for its cluster. So a token is never sent to a
node of another cluster. If a node accepts connections but does not answer, the client notices this
before it has sent anything, so the outcome stays known.
"""

from __future__ import annotations

import json
import select
import ssl
from typing import Protocol, TypeVar

from tenure.call import Failed
from tenure.cluster import Cluster
from tenure.greeting import ADVICE
from tenure.http1 import Response

IDLE_SECONDS = 15.0
"""A connection that was idle for longer is not used again. A node closes it after 30 seconds."""
IDLE_CONNECTIONS = 32
"""Most idle connections that are kept. Further ones are closed."""
SILENCE_SECONDS = 10.0
"""If a node is silent for this long, for example during a wait, the client checks whether it is
alive. It leaves the node if this gets no answer either."""
HELLO = "/v1/cluster"
"""The path of the first request on a connection."""

Read = TypeVar("Read", covariant=True)


class Reads(Protocol[Read]):
    """Reads an answer from the bytes of a connection, as they arrive."""

    def feed(self, data: bytes) -> Read | None:
        """Adds received bytes, or their end. Returns the answer when it is complete."""


def check(response: Response, cluster: Cluster) -> Response | Failed | None:
    """None if the connection may be used, else the result of the send."""
    try:
        body = json.loads(response.body)
        if body.get("outcome") == "refused":
            # The credential may not see the cluster's status. But the node knows it, and only the
            # cluster that made a credential does.
            return None if body["code"] == "permission_denied" else response
        is_right = cluster.route.belongs(str(body["cluster_id"]), body.get("incarnation"))
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        what = f"it answered {response.status}, and is no node of Tenure: {ADVICE}"
        return Failed(False, what)
    return None if is_right else Failed(False, "the node belongs to another cluster")


def explain(error: Exception) -> str:
    """What an error of a connection means, in one line."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "HTTP_REQUEST"):
        return "it does not speak TLS: give http:// in the endpoint, and no ca or credential"
    return str(error) or type(error).__name__


def is_stale(descriptor: int) -> bool:
    """Whether an idle connection has data to read. This can only be its end, because no request is
    in flight."""
    if descriptor < 0:
        return True
    if hasattr(select, "poll"):
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(0))
    return bool(select.select([descriptor], [], [], 0)[0])
