"""The home node: the nearest node of the client's region.

That node may know the result of a duplicate, and learns of a commit before the leader could tell
it. So it gets the first send of each call, except an operator's. Retries go to the leader.
"""

import math
import re
from collections.abc import Callable, Generator
from typing import Any

from tenure import clock
from tenure.errors import InvalidArgument

PROBE = 0.5
"""A node that needs more seconds than this for its first answer is too far to be home."""
REST_MIN, REST = 1.0, 30.0
"""The limits of the seconds for which a node is avoided. They double while it keeps failing."""
SEARCH_GAP = 10.0
"""The maximum seconds after a search that has found nothing."""
RELAPSE = 10.0
"""A node that fails within this many seconds of its return has kept failing."""
LEASE_PART = 5
"""An extend waits for the node for at most this part of its lease, the search included. The rest
must last for a new connection to a far leader."""


class Home[Node]:
    """What a client knows of its region. Threads share it."""

    def __init__(self, region: str | None) -> None:
        if region is not None and not re.fullmatch("[a-z0-9-]{1,63}", region):
            raise InvalidArgument("must be 1 to 63 characters of a-z, 0-9 and -", "region")
        self.region = region
        self.node: Node | None = None
        self.elsewhere: set[Node] = set()
        """Endpoints that have named another region. They are not asked again."""
        self.leader = ""
        """The last leader that the node has named."""
        self.start: Callable[[Generator[Any, Any]], None] | None = None
        """Runs a probe of a search in the background."""
        self.probes: dict[Node, float] = {}
        """The deadline of each probe in flight."""
        self.was_left = False
        self._rest, self._searches = REST, 0
        self._rests_until = self._found_at = -math.inf

    def begin_search(self) -> bool:
        """Whether the caller is to start a search now."""
        if self.region is None or self.node is not None or clock.monotonic() < self._rests_until:
            return False
        self._searches += 1
        self._rest = min(REST, 2 * self._rest)
        self._rests_until = clock.monotonic() + min(self._rest, SEARCH_GAP)
        return True

    def is_awaited(self) -> bool:
        """Whether calls wait for a search. During any but the first, they go to the leader."""
        is_new = self.node is None and self._searches == 1 and not self.was_left
        return is_new and any(clock.monotonic() < until for until in self.probes.copy().values())

    def found(self, node: Node, leader: str = "") -> None:
        """The first node of the region that responds is the nearest."""
        if self.node is None:
            self.leader, self._found_at, self.node = leader, clock.monotonic(), node

    def leave(self, node: Node, cost: float = 0.0) -> None:
        """Sends nothing to a node until the next search. Its failure took ``cost`` seconds."""
        if self.node != node:
            return
        now = clock.monotonic()
        has_relapsed = self.was_left and now - cost - self._found_at < RELAPSE
        self._rest = min(REST, max(REST_MIN, 2 * cost, self._rest if has_relapsed else 0.0))
        self._rests_until, self.was_left, self.node = now + self._rest, True, None
