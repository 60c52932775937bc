"""Runs tests/e2e/test_workflow_matrix.py and prints its results by client and destination. Arguments go to pytest."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from tests import tiers
from tests.e2e.clients.table import LIMIT_S, outcome
from tests.e2e.test_workflow_matrix import DESTINATIONS


def main() -> int:
    """Returns 0 only if every cell passed: a client that is not installed fails the soak."""
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.xml"
        done = subprocess.run([sys.executable, "-m", "pytest", "-q", f"--junitxml={report}",
                               "tests/e2e/test_workflow_matrix.py", *sys.argv[1:]],
                              stdout=sys.stderr, timeout=LIMIT_S, check=False,
                              env={**os.environ, tiers.SOAK_VARIABLE: "full"})
        cases = list(ElementTree.parse(report).iter("testcase"))
    rows: dict[str, dict[str, str]] = {}
    for case in cases:
        client, _, destination = case.get("name", "").partition("[")[2].removesuffix("]").rpartition(" to ")
        rows.setdefault(client, {})[destination] = outcome(case)
    columns = [destination.name for destination in DESTINATIONS]
    print("| client | " + " | ".join(columns) + " |")
    print("|---" * (len(columns) + 1) + "|")
    for client, cells in rows.items():
        print(f"| {client} | " + " | ".join(cells.get(column, "not run") for column in columns) + " |")
    return done.returncode or int(any(outcome(case) != "ok" for case in cases))


if __name__ == "__main__":
    sys.exit(main())
