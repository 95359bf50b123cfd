"""The driver of the Python client: ``driver.py threads|asyncio|gevent``. See ../../README.md."""

import os
import sys


def main(runtime: str) -> None:
    """Performs the steps on stdin. Modules are imported late, because gevent must patch first."""
    if runtime == "asyncio":
        import asyncio

        from on_tasks import Tasks

        asyncio.run(Tasks().serve())
    elif runtime == "gevent":
        from gevent import get_hub, monkey

        monkey.patch_all()
        from on_threads import Threads

        Threads().serve(lambda: get_hub().threadpool.apply(sys.stdin.buffer.readline))
    else:
        from on_threads import Threads

        Threads().serve(sys.stdin.buffer.readline)
    # Actions may still wait at their gates.
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1])
