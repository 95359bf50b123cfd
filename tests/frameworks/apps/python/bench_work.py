"""What the benchmark's Python applications share."""

import os
from pathlib import Path

MODE = os.environ["MODE"]
SMALL, LARGE = (Path(os.environ["BODIES"], name).read_bytes() for name in ("small", "large"))
STATEMENTS = ("UPDATE counters SET n = n + 1 WHERE id = ", "SELECT n FROM counters WHERE id = ")
