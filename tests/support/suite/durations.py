"""Records how long test files take, and schedules the longest first, so that all processes end together.

durations.json has the seconds of each file, separately for the two parts of the suite. Only `--record-durations` writes
it, and only for files whose tests have all run and passed. recorded_counts.json has the number of test functions that
each file had then, so that the budgets notice a test that was added since.

Tests that share a module-scoped fixture run in one process, in the order of their file; so do the tests of a short
file. Any other test is scheduled by itself. A file that is not recorded starts first. The quick tier has few tests with
real clusters, so only two processes pay for fork servers and templates.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.support import tiers

FILE = "tests/durations.json"
COUNTS_FILE = "tests/recorded_counts.json"
UNRECORDED_FILE_S = {tiers.QUICK: 5.0, tiers.REMAINING: 30.0}
SPLIT_ABOVE_S = 20.0
QUICK_CLUSTER_GROUPS = 2
FILTER_OPTIONS = ("keyword", "markexpr", "deselect", "lf", "stepwise", "maxfail", "setuponly", "setupplan")
"""Options with which only some tests of a file may run."""

Key = tuple[str, str]
"""A part of the suite, and a file."""

_measured_s: Counter[Key] = Counter()
_incomplete: set[Key] = set()


def recorded(checkout: Path) -> dict[Key, float]:
    """Returns the recorded durations in seconds."""
    parts = json.loads((checkout / FILE).read_text())
    return {(part, file): took_s for part, files in parts.items() for file, took_s in files.items()}


def estimated(checkout: Path, parts: Iterable[str]) -> Counter[str]:
    """Returns the seconds of each file in these parts. A test that is not recorded counts as its file's average."""
    recorded_s = recorded(checkout)
    counts = _recorded_counts(checkout)
    took_s: Counter[str] = Counter()
    for part in parts:
        for path in tiers.files_of(part, checkout):
            file = str(path.relative_to(checkout))
            if (part, file) in recorded_s:
                took_s[file] += recorded_s[part, file] * max(1, _count_tests(path) / counts[file])
            else:
                took_s[file] += UNRECORDED_FILE_S[part]
    return took_s


def _recorded_counts(checkout: Path) -> dict[str, int]:
    return json.loads((checkout / COUNTS_FILE).read_text())


def _count_tests(file: Path) -> int:
    return max(1, len(re.findall(r"^ *(?:async )?def test_", file.read_text(encoding="utf-8"), re.MULTILINE)))


def _record(checkout: Path) -> None:
    passed_s = {key: round(took_s, 2) for key, took_s in _measured_s.items() if key not in _incomplete}
    parts: dict[str, dict[str, float]] = {}
    for (part, file), took_s in sorted((recorded(checkout) | passed_s).items()):
        if (checkout / file).exists() and part in tiers.parts_in(checkout / file, checkout):
            parts.setdefault(part, {})[file] = took_s
    (checkout / FILE).write_text(json.dumps(parts, indent=0) + "\n")

    counts = _recorded_counts(checkout) | {file: _count_tests(checkout / file) for _, file in passed_s}
    kept = {file: count for file, count in sorted(counts.items()) if (checkout / file).exists()}
    (checkout / COUNTS_FILE).write_text(json.dumps(kept, indent=0) + "\n")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", action="store_true", help=f"update {FILE} from this run")


def pytest_configure(config: pytest.Config) -> None:
    is_filtered = any(config.getoption(name, None) for name in FILTER_OPTIONS) or "::" in " ".join(config.args)
    if config.option.record_durations and (is_filtered or tiers.IN_SOAK):
        raise pytest.UsageError("--record-durations needs whole files, outside a soak; omit -k, -m, -x and test names")


def _key_of(item: pytest.Item) -> Key:
    marks = {mark.name for mark in item.iter_markers()}
    return tiers.part_of(marks, item.path, item.config.rootpath), item.nodeid.partition("::")[0]


def _shares_a_fixture(item: pytest.Item) -> bool:
    definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
    return any(overrides[-1].scope in ("module", "class") for overrides in definitions.values())


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    if not hasattr(config, "workerinput"):
        return (yield)
    recorded_s = recorded(config.rootpath)
    keys = {item: _key_of(item) for item in items if tiers.IN_SOAK or not item.get_closest_marker("soak")}
    counts = Counter(keys.values())
    group_of = {}
    group_s = Counter()
    cluster_files = {}
    for number, (item, key) in enumerate(keys.items()):
        part, file = key
        is_alone = recorded_s.get(key, 0) > SPLIT_ABOVE_S and not _shares_a_fixture(item)
        group_of[item] = f"{file}-{number}" if is_alone else file
        if config.option.part == part == tiers.QUICK and item.get_closest_marker("promise"):
            turn = cluster_files.setdefault(file, len(cluster_files))
            needs_other_template = {"lone", "module_clusters"} & set(item.fixturenames)
            group_of[item] = f"clusters-{0 if needs_other_template else turn % QUICK_CLUSTER_GROUPS}"
        if config.option.part in (None, part):
            group_s[group_of[item]] += recorded_s.get(key, math.inf) / counts[key]
        item.add_marker(pytest.mark.xdist_group(group_of[item]))
    result = yield  # xdist reads the marks, and other plugins deselect
    items.sort(key=lambda item: (-group_s[group_of[item]], group_of[item]))
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    report.duration_key = _key_of(item)  # xdist's main process gets only the reports
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if key := getattr(report, "duration_key", None):  # the report of a crashed process has none
        _measured_s[key] += report.duration
    _note_unless_passed(report)


def pytest_collectreport(report: pytest.CollectReport) -> None:
    _note_unless_passed(report)


def _note_unless_passed(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not report.passed:
        _incomplete.update((part, report.fspath) for part in (tiers.QUICK, tiers.REMAINING))


def _note_files_without_tests(part: str, checkout: Path) -> None:
    """After a run of a whole part, gives 0 seconds to the files whose tests all belong to soaks or the other part."""
    for path in tiers.files_of(part, checkout):
        _measured_s.setdefault((part, str(path.relative_to(checkout))), 0)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        return
    if config.option.record_durations and exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        if config.option.part and config.args_source != config.ArgsSource.ARGS:
            _note_files_without_tests(config.option.part, config.rootpath)
        _record(config.rootpath)
        for file in sorted({file for _, file in _incomplete}):
            terminalreporter.write_line(f"not recorded, because a test failed or was skipped: {file}", yellow=True)
    by_folder: Counter[str] = Counter()
    for (_, file), took_s in _measured_s.items():
        by_folder[str(Path(*Path(file).parent.parts[:2]))] += took_s
    if config.getoption("numprocesses", None):
        terminalreporter.write_line(
            f"{by_folder.total():.0f} test-seconds: "
            + ", ".join(f"{folder} {took_s:.0f}" for folder, took_s in by_folder.most_common())
        )
