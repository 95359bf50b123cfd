"""A service that keeps paying new orders, and prints each one whose result is stored."""

import itertools
import sys
import time

from tenure import Client, TenureError

with Client(sys.argv[1:]) as client:
    for order in map(str, itertools.count()):
        try:
            client.once("pay", order, lambda: "paid")
            print(order, flush=True)
        except TenureError as error:
            print(order, error, file=sys.stderr)
        time.sleep(0.05)
