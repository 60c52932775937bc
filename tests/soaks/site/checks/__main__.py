"""Repeats the last comparison of a failed run, without a cluster: `python -m tests.soaks.site.checks FOLDER`."""

import sys
from pathlib import Path

from tests.soaks.site.checks import judge
from tests.soaks.site.checks.evidence import Evidence
from tests.soaks.site.ledger import Ledger

if __name__ == "__main__":
    folder = Path(sys.argv[1])
    sys.exit("\n".join(judge(Ledger.load(folder / "ledger.jsonl"), Evidence.load(folder / "evidence.json"))) or 0)
