"""A pytest plugin that prints each skipped test, and appends it to the file in TENURE_TEST_SKIPS.

To keep a skip that does not depend on the machine out of that report, begin its reason with
"by design: ".
"""

import os
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pytest

# Patterns for a whole "NAME: REASON".
BY_DESIGN = (
    r".*: by design: .*",
    r"chart/test_object_storage.py.*: slow",
    r"clients/test_generated.py.*: no generated case is selected",
    r"clients/test_rotation.py.*: java-servlet has no client of its own",
    r"clients/test_scenarios.py.*: [\w-]+ cannot [^:]+: .*",
    r"frameworks/.*: none of its applications is in TENURE_APPS",
    r"queues/.*: (only .ci/run --full plays it|the other scenarios include it)",
    r"releases/test_install.py.*: it builds the client and its dependencies again",
    # Its only assumption selects a dialect.
    r"tenure.spring.LockedReceiptTest\b.*[Aa]ssumption.*",
)


def report_skip(name: str, reason: str) -> None:
    line = " ".join(f"{name}: {reason}".split())
    if any(re.fullmatch(pattern, line) for pattern in BY_DESIGN):
        return
    # The caller has deselected all applications of this test.
    if os.environ.get("TENURE_APPS") and reason.startswith("got empty parameter set"):
        return
    print(f"skipped: {line}")
    if path := os.environ.get("TENURE_TEST_SKIPS"):
        with open(path, "ab", buffering=0) as file:
            file.write(f"{line}\n".encode())


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    # An xdist worker sends its reports to the controller.
    if hasattr(config, "workerinput"):
        return
    for report in terminalreporter.stats.get("skipped", []):
        _, _, reason = report.longrepr
        # A name begins with its suite, whether the configuration is there or in tests/.
        name = f"{config.rootpath.name}/{report.nodeid}".removeprefix("tests/")
        report_skip(name, reason.removeprefix("Skipped: "))
