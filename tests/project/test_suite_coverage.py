"""The quick tier and --remaining together are the whole suite, and the quick tier covers every promise and package."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.manual import promises
from tests.support import tiers
from tests.support.suite.collection import Collection, is_whole_part, of_session

pytestmark = pytest.mark.slow

CHECKOUT = Path(__file__).parents[2]
PROMISES = list(promises.promises())
COLLECTOR = """
import json, os, pathlib, sys, pytest
from tests.support.suite import collection

class Collector:
    def pytest_collection_finish(self, session):
        pathlib.Path(sys.argv[1]).write_text(json.dumps(collection.of_session(session)))

code = pytest.main(["--collect-only", "-qq", *sys.argv[2:]], [Collector()])
sys.stdout.flush()
os._exit(code)  # without freeing thousands of tests
"""


def collected(directory: Path, *options: str) -> Collection:
    """Collects the suite in a new process."""
    env = {name: value for name, value in os.environ.items() if not name.startswith((tiers.SOAK_VARIABLE, "PYTEST_"))}
    done = subprocess.run(
        [sys.executable, "-c", COLLECTOR, directory / "tests.json", *options],
        cwd=CHECKOUT,
        env=env,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return Collection(*json.loads((directory / "tests.json").read_text()))


def file_of(test: str) -> Path:
    return CHECKOUT / test.partition("::")[0]


@pytest.fixture(scope="module")
def quick(tmp_path_factory) -> Collection:
    return collected(tmp_path_factory.mktemp("quick"), "--quick")


def test_each_test_is_in_exactly_one_part(quick, request, tmp_path) -> None:
    pytest.importorskip("playwright", reason="the libraries of test-all are missing")
    if is_whole_part(request.config, tiers.REMAINING):
        remaining = of_session(request.session)
    else:
        remaining = collected(tmp_path, "--remaining")
    found = quick.found | remaining.found
    # Together the parts have imported every file, so the whole suite need not be collected for comparison.
    assert set(map(file_of, found)) == {*tiers.files_of(None, CHECKOUT), *CHECKOUT.glob("tests/**/*_test.py")}
    assert not quick.selected.keys() & remaining.selected.keys()
    assert quick.selected.keys() | remaining.selected.keys() == {test for test, is_soak in found.items() if not is_soak}


def test_the_quick_tier_imports_only_files_with_quick_tests(quick) -> None:
    assert set(tiers.files_of(tiers.QUICK, CHECKOUT)) == set(map(file_of, quick.selected)), "mark the whole file `slow`"


def test_the_quick_tier_has_tests_of_every_top_level_package(quick) -> None:
    def packages_of(files) -> set[str]:
        folders = {file.relative_to(CHECKOUT / "tests").parts[0] for file in files}
        return {folder for folder in folders if (CHECKOUT / "raftmft" / folder).is_dir()}

    tested = packages_of(tiers.files_of(None, CHECKOUT))
    assert tested
    assert packages_of(map(file_of, quick.selected)) == tested


def test_the_contract_has_fourteen_promises() -> None:
    assert list(range(1, 15)) == PROMISES


@pytest.fixture(scope="module")
def listed() -> dict[promises.ContractPart, list[str]]:
    return promises.marked_files()


@pytest.mark.parametrize("number", PROMISES)
def test_the_quick_tier_shows_a_promise_with_real_processes(quick, listed, number: int) -> None:
    named = {CHECKOUT / path for path in listed[number] if path.startswith("tests/e2e/")}
    assert named & {file_of(test) for test, shown in quick.selected.items() if number in shown}
