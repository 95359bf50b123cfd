"""What ``import tenure`` loads."""

import subprocess
import sys

from conftest import PACKAGE

PROGRAM = """
import sys
before = set(sys.modules)
import tenure
print([module for name, module in sys.modules.items() if name not in before])
"""


def test_importing_the_package_loads_no_middleware_and_no_other_library() -> None:
    command = [sys.executable, "-c", PROGRAM]
    loaded = subprocess.check_output(command, cwd=PACKAGE / "src", text=True)
    assert "site-packages" not in loaded
    assert ".idempotency" not in loaded
