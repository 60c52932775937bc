"""Which tests each tier runs, and what a skip or a missed time limit does there."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from unittest.mock import ANY

import pytest

from tests.support.suite import durations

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


def run_pytest(checkout, files, *options, **variables):
    for name, text in files.items():
        (checkout / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / "tests" / name).write_text(text)
    env = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTMFT_", "PYTEST_"))}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-rpf", *options],
        cwd=checkout,
        env={**env, **variables, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )


@pytest.mark.parametrize(
    ("options", "variables", "passed", "failed", "line"),
    [
        (["--quick"], {}, "fast late promise server", "", "skipped 1: lftp is missing ("),
        (["--quick"], {"RAFTMFT_CI": "1"}, "fast late promise", "tool server", "because it needs /usr/sbin/sshd"),
        (["--remaining"], {"RAFTMFT_CI": "1"}, "slow feature client", "", "3 passed"),
        (
            [],
            {"RAFTMFT_CI": "1"},
            "fast slow late promise feature client server",
            "tool",
            "CI allows no skipped test: lftp is missing",
        ),
        ([], {"RAFTMFT_SOAK": "full"}, "fast slow soak late promise feature client server", "", "skipped 1: "),
        ([], {"RAFTMFT_SOAK": "timing"}, "", "late", "writes resume: 4.000 s, but the limit is 3.0 s"),
    ],
    ids=["quick", "quick-ci", "remaining", "ci", "full", "timing"],
)
def test_each_tier_runs_the_expected_tests(tmp_path, options, variables, passed, failed, line) -> None:
    done = run_pytest(tmp_path, {"test_unit.py": UNIT, "e2e/test_cluster.py": END_TO_END}, *options, **variables)
    for outcome, names in (("PASSED", passed), ("FAILED", failed)):
        assert set(re.findall(rf"^{outcome} \S+::test_(\w+)", done.stdout, re.MULTILINE)) == set(names.split())
    assert line in done.stdout and done.returncode == bool(failed)


def test_the_quick_tier_does_not_import_slow_files(tmp_path) -> None:
    files = {
        "test_fast.py": "def test_fast(): pass",
        "test_slow.py": "import missing\npytestmark = pytest.mark.slow",
        "panel/conftest.py": "import missing",
        "panel/test_page.py": "import missing",
    }
    done = run_pytest(tmp_path, files, "--quick")
    assert done.returncode == 0, done.stdout


def test_only_files_that_ran_completely_are_recorded(tmp_path) -> None:
    files = {
        "test_unit.py": UNIT,
        "e2e/test_cluster.py": END_TO_END,
        "test_broken.py": "def test_a(): assert False",
        "durations.json": json.dumps({"quick": {"tests/test_unit.py": 77, "tests/test_deleted.py": 1}}),
        "recorded_counts.json": json.dumps({"tests/test_unit.py": 1, "tests/test_deleted.py": 1}),
    }
    assert "needs whole files" in run_pytest(tmp_path, files, "--record-durations", "-k", "promise").stderr
    run_pytest(tmp_path, files, "--record-durations")
    assert durations.recorded(tmp_path) == {
        ("quick", "tests/test_unit.py"): 77,
        ("quick", "tests/e2e/test_cluster.py"): ANY,
        ("remaining", "tests/e2e/test_cluster.py"): ANY,
    }
    counts = json.loads((tmp_path / durations.COUNTS_FILE).read_text())
    assert counts == {"tests/test_unit.py": 1, "tests/e2e/test_cluster.py": 3}


def test_a_file_that_has_moved_to_the_soaks_costs_nothing(tmp_path) -> None:
    before = dict.fromkeys(["tests/e2e/test_moved.py", "tests/e2e/test_skipped.py"], 77)
    files = {
        "e2e/test_cluster.py": END_TO_END,
        "e2e/test_moved.py": "import pytest\n@pytest.mark.soak\ndef test_a(): pass",
        "e2e/test_skipped.py": "import pytest\npytest.importorskip('missing')",
        "durations.json": json.dumps({"remaining": before}),
        "recorded_counts.json": "{}",
    }
    run_pytest(tmp_path, files, "--remaining", "--record-durations")
    assert durations.recorded(tmp_path) == {
        ("remaining", "tests/e2e/test_cluster.py"): ANY,
        ("remaining", "tests/e2e/test_moved.py"): 0,
        ("remaining", "tests/e2e/test_skipped.py"): 77,
    }
