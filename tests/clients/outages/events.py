"""What happens to a cluster whose leader is in us."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from harness.waiting import START_UP, wait_for
from outages.rounds import Round

BLIP = 0.5
"""Seconds for which a blip cuts a region off."""


@dataclass(frozen=True)
class Event:
    happen: Callable[[Round], None]
    """Returns when the leader change has ended, if there is one."""
    lost: Sequence[str] = ()
    """The regions in which no client can work afterwards."""
    abroad: Sequence[str] = ()
    """The regions whose clients must use another region's node afterwards."""

    def survivors(self, regions: Sequence[str]) -> list[str]:
        return [region for region in regions if region not in self.lost]

    def at_home(self, regions: Sequence[str]) -> list[str]:
        return [region for region in self.survivors(regions) if region not in self.abroad]


def lose_region(round_: Round) -> None:
    round_.internet.isolate("us")
    nodes = round_.nodes
    others = {*round_.setup.voters, *round_.setup.learners} - {"us"}
    wait_for(
        lambda: nodes.leader_seen_in(*others) in nodes.nodes_in(*others),
        "the other regions have a leader",
        START_UP,
        pause=0.2,
    )


def transfer(round_: Round) -> None:
    round_.nodes.move_leader(round_.nodes.nodes_in("eu")[0])


def cut_link(round_: Round) -> None:
    """Between the leader and the learner, if there is one, and otherwise the voter in ap."""
    round_.internet.cut(next(iter(round_.setup.learners), "ap"), "us")


def blip(round_: Round) -> None:
    round_.internet.isolate("us")
    time.sleep(BLIP)
    round_.internet.heal()


EVENTS = {
    "lost-region": Event(lose_region, lost=["us"]),
    "transfer": Event(transfer),
    "cut-link": Event(cut_link, abroad=["ap", "sa"]),
    "blip": Event(blip),
}
