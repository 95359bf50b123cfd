"""A Python holder: it takes one lease after the other, with one client."""

import os
import random
import sys
import threading
import time

import tenure

import clocks
from action import LONG, draw_length, work
from journal import KEYS, LEASE, SCOPE, STEP, WAIT, Event, now

TTL = 0.001
"""A result expires at once, so that the same records are held again and again."""


class Failed(Exception):
    """The error of an action."""


def hold(client: tenure.Client, holder: str, rng: random.Random) -> None:
    """Holds a record. A second thread works on after the block, until it sees the lease as lost."""
    asked, ending = now(), rng.choice(["complete", "raise"])
    with client.lease(SCOPE, rng.choice(KEYS), lease=LEASE, wait=WAIT) as lease:
        child = os.fork()
        if child == 0:
            # The child leaves the block, as the workers of a forking server do.
            sys.exit()
        began = Event("began", asked, now(), holder, lease.key, lease.token, ending)
        began.write()
        is_lost = lease.lost.is_set
        threading.Thread(target=work, args=(began, "thread", LONG, is_lost), daemon=True).start()
        work(began, "block", draw_length(rng), is_lost)
        os.waitpid(child, 0)
        if ending == "raise":
            raise Failed
        lease.complete(ttl=TTL)


def main(holder: str, rng: random.Random) -> None:
    """Ends only by a signal, or by an error that the client must not raise."""
    clocks.install(holder)
    client = tenure.Client(holder=holder, timeout=WAIT)
    was_late = False
    while True:
        try:
            hold(client, holder, rng)
            was_late = False
        except (Failed, tenure.TenureError) as error:
            # A client must get over a jump of its clock. The next kill would hide that it does not.
            if was_late and isinstance(error, tenure.TooLate):
                raise
            was_late = isinstance(error, tenure.TooLate)
            print(f"{now():.3f} {error!r}", flush=True)
            time.sleep(STEP)


if __name__ == "__main__":
    main(sys.argv[1], random.Random(sys.argv[2]))
