"""Reports the JUnit tests that Maven has skipped. Usage: surefire.py PROJECT_FOLDER"""

import sys
from pathlib import Path
from xml.etree import ElementTree

from report_skips import report_skip


def main(project: Path) -> None:
    files = sorted(project.glob("*/target/surefire-reports/TEST-*.xml"))
    if not files:
        sys.exit(f"{project} has no test reports")
    for file in files:
        for case in ElementTree.parse(file).iter("testcase"):
            for skipped in case.iter("skipped"):
                # A failed assumption may have only a stack trace.
                reason = skipped.get("message") or skipped.text or "no reason is given"
                name = f"{case.get('classname')}.{case.get('name')}"
                report_skip(name, reason.strip().partition("\n")[0])


if __name__ == "__main__":
    main(Path(sys.argv[1]))
