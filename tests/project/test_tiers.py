"""Which tests each tier runs, and what a skip or a missed time limit does there."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

UNIT = """
import subprocess
import pytest
from tests.support import tiers

def test_fast(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.soak
def test_soak(): pass
def test_server(): subprocess.run(["echo", "/usr/sbin/sshd"])
def test_tool(): pytest.skip("lftp is missing: apt-get install lftp")
@pytest.mark.timed
def test_late(): tiers.assert_within(4.0, 3.0, "writes resume")
"""
END_TO_END = """
import pytest

@pytest.mark.promise(1)
@pytest.mark.slow
def test_client(): pass
def test_feature(): pass
@pytest.mark.promise(1)
def test_promise(): pass
"""


@pytest.mark.parametrize(("options", "variables", "passed", "failed", "line"), [
    (["--quick"], {}, "fast late promise server", "", "skipped 1: lftp is missing ("),
    (["--quick"], {"RAFTMFT_CI": "1"}, "fast late promise", "tool server", "because it needs /usr/sbin/sshd"),
    (["--remaining"], {"RAFTMFT_CI": "1"}, "slow feature client", "", "3 passed"),
    ([], {"RAFTMFT_CI": "1"}, "fast slow late promise feature client server", "tool",
     "CI allows no skipped test: lftp is missing"),
    ([], {"RAFTMFT_SOAK": "full"}, "fast slow soak late promise feature client server", "", "skipped 1: "),
    ([], {"RAFTMFT_SOAK": "timing"}, "", "late", "writes resume: 4.000 s, but the limit is 3.0 s"),
], ids=["quick", "quick-ci", "remaining", "ci", "full", "timing"])
def test_a_tier(tmp_path, options, variables, passed, failed, line) -> None:
    (tmp_path / "e2e").mkdir()
    (tmp_path / "test_systemd_units.py").write_text(UNIT)
    (tmp_path / "e2e/test_cluster.py").write_text(END_TO_END)
    env = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTMFT_", "PYTEST_"))}
    done = subprocess.run([sys.executable, "-m", "pytest", "-p", "tests.conftest", "-rpf", *options], cwd=tmp_path,
                          env={**env, **variables, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}, capture_output=True,
                          text=True)
    for outcome, names in (("PASSED", passed), ("FAILED", failed)):
        assert set(re.findall(rf"^{outcome} \S+::test_(\w+)", done.stdout, re.MULTILINE)) == set(names.split())
    assert line in done.stdout and done.returncode == bool(failed)
