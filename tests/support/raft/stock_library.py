"""Runs stock_defects.py, which shows the behavior of unmodified pysyncobj."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.fixture(scope="module")
def stock() -> dict[str, bool]:
    """What stock pysyncobj does, run in a process where nothing is patched."""
    program = Path(__file__).with_name("stock_defects.py")
    result = subprocess.run([sys.executable, str(program)], capture_output=True, timeout=60, check=True)
    return json.loads(result.stdout)
