"""Distributes tests over processes by their recorded durations, longest first, so that all processes end together.

Tests that share a module-scoped fixture run in one process, in the order of their file; so do the tests of a short
file. Any other test is scheduled by itself. `--record-durations` updates durations.json. A file that is not recorded
starts first. The quick tier has few tests with real clusters, so only two processes pay for fork servers and templates.
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

import pytest

FILE = Path(__file__).parents[2] / "durations.json"
SPLIT_ABOVE_S = 20.0
QUICK_CLUSTER_GROUPS = 2

_measured_s: Counter[str] = Counter()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", action="store_true", help="update tests/durations.json from this run")


def _file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def _shares_a_fixture(item: pytest.Item) -> bool:
    definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
    return any(overrides[-1].scope in ("module", "class") for overrides in definitions.values())


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    if not hasattr(config, "workerinput"):
        return (yield)
    recorded_s = json.loads(FILE.read_text())
    counts = Counter(_file_of(item.nodeid) for item in items)
    group_of, group_s = {}, Counter()
    for number, item in enumerate(items):
        file = _file_of(item.nodeid)
        is_alone = recorded_s.get(file, 0) > SPLIT_ABOVE_S and not _shares_a_fixture(item)
        group_of[item] = f"{file}-{number}" if is_alone else file
        if config.getoption("--quick") and item.get_closest_marker("promise"):
            group_of[item] = f"clusters-{list(counts).index(file) % QUICK_CLUSTER_GROUPS}"
        group_s[group_of[item]] += recorded_s.get(file, float("inf")) / counts[file]
        item.add_marker(pytest.mark.xdist_group(group_of[item]))
    result = yield  # xdist reads the marks, and other plugins deselect
    items.sort(key=lambda item: (-group_s[group_of[item]], group_of[item]))
    return result


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _measured_s[_file_of(report.nodeid)] += report.duration


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.getoption("--record-durations"):
        recorded_s = json.loads(FILE.read_text()) | {file: round(took_s, 1) for file, took_s in _measured_s.items()}
        kept = {file: took_s for file, took_s in sorted(recorded_s.items()) if (config.rootpath / file).exists()}
        FILE.write_text(json.dumps(kept, indent=0) + "\n")
    by_folder: Counter[str] = Counter()
    for file, took_s in _measured_s.items():
        by_folder[str(Path(*Path(file).parent.parts[:2]))] += took_s
    if config.getoption("numprocesses", None):
        terminalreporter.write_line("seconds by folder, all processes together: " + ", ".join(
            f"{folder} {took_s:.0f}" for folder, took_s in by_folder.most_common()))
