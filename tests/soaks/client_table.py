"""Prints what tests/e2e/clients/test_scenarios.py finds as a table, client x scenario (ok, FAILED, or why it did not
run), and a line for every other test with real clients, soak cases included. With --long the tests on mounts take many
more steps.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from tests.support import tiers
from tests.support.clients.scenarios import CLIENTS, LIBRARIES, SCENARIOS

LIMIT_S = 1800
LONG_LIMIT_S = 7200
MODULES = ("scenarios", "special_features", "mounts", "mount_syncs", "backup_programs")


def outcome(case: ElementTree.Element) -> str:
    """One cell."""
    if case.find("failure") is not None or case.find("error") is not None:
        return "FAILED"
    skipped = case.find("skipped")
    return "ok" if skipped is None else skipped.get("message", "")


def main() -> int:
    """Runs the tests; 0 if all that ran passed."""
    if unknown := [word for word in sys.argv[1:] if word != "--long"]:
        print(f"{unknown[0]} is unknown; usage: ./scripts/clients [--long]", file=sys.stderr)
        return 2
    is_long = len(sys.argv) > 1
    files = [f"tests/e2e/clients/test_{name}.py" for name in MODULES]
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.xml"
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", f"--junitxml={report}", *files],
            stdout=sys.stderr,
            timeout=LONG_LIMIT_S if is_long else LIMIT_S,
            check=False,
            env={**os.environ, tiers.SOAK_VARIABLE: "full", **({"RAFTMFT_LONG": "1"} if is_long else {})},
        )
        cells = {case.get("name", ""): outcome(case) for case in ElementTree.parse(report).iter("testcase")}
    scenarios = [scenario.__name__ for scenario in SCENARIOS]
    print("| client | " + " | ".join(scenarios) + " |")
    print("|---" * (len(scenarios) + 1) + "|")
    for client in (*CLIENTS, *LIBRARIES):
        row = [
            client.lacks(*verbs) or cells.pop(f"test_client[{client.name}-{scenario.__name__}]", "not run")
            for scenario, verbs in SCENARIOS.items()
        ]
        print(f"| {client.name} | " + " | ".join(row) + " |")
    print("\n| and | |\n|---|---|")
    for name, cell in cells.items():
        print(f"| {name.removeprefix('test_').replace('_', ' ')} | {cell} |")
    return done.returncode


if __name__ == "__main__":
    sys.exit(main())
