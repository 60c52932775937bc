"""Selects the tests of a tier (tests/support/tiers.py). In CI (RAFTMFT_CI=1) a skipped test is a failure."""

from __future__ import annotations

import gc
import os
import signal
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

from tests.support import tiers
from tests.support.suite import forked, ports, slow_results

pytest_plugins = [
    "tests.support.suite.databases",
    "tests.support.suite.durations",
    "tests.support.cluster.fixtures",
    "tests.support.cluster.host_faults",
    "tests.support.repository.fixtures",
    "tests.support.partners.fixtures",
]

IN_CI = bool(os.environ.get("RAFTMFT_CI"))
MARKERS = (
    "slow: takes over a third of a second, or needs more than Python and the OpenSSH client; not in the quick tier",
    "promise(*numbers): shows these promises of docs/contract.md with real processes; in the quick tier",
    "contract(*subjects): lists the file under these promises or pages in docs/reference/promise-tests.md",
    "soak: a further round, seed or combination of something that the suite tests; only in soaks",
    "timed: calls tiers.assert_within; the timing soak runs it",
    "timings(*tables): the timings of the nodes that it forks (tests/support/cluster/injection.py)",
    "e2e: starts real node processes and real clients",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--quick",
        dest="part",
        action="store_const",
        const=tiers.QUICK,
        help="only the quick tier (tests/support/tiers.py)",
    )
    parser.addoption(
        "--remaining",
        dest="part",
        action="store_const",
        const=tiers.REMAINING,
        help="only the tests that are not in the quick tier",
    )


def pytest_configure(config: pytest.Config) -> None:
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background job, whose programs would inherit it
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # How long an example takes says more of the machine than of the code. Only soaks try new examples each time.
    hypothesis.settings.register_profile(
        "raftmft", deadline=None, derandomize=not tiers.IN_SOAK, suppress_health_check=[hypothesis.HealthCheck.too_slow]
    )
    hypothesis.settings.load_profile("raftmft")
    ports.claim()
    forked.uses_one_server = config.option.part == tiers.QUICK
    if IN_CI and config.option.part == tiers.QUICK:
        tiers.forbid_servers()
    if not tiers.IN_SOAK:
        # Only soaks draw examples from the constants in the source. Finding them takes each process seconds, and any
        # edit would change the examples of all tests.
        providers.is_local_module_file = lambda _: False
        results = TemporaryDirectory(prefix="raftmft-results-", ignore_cleanup_errors=True)
        config.add_cleanup(results.cleanup)
        slow_results.reuse(Path(results.name))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Ignores files, and directories with their conftest.py, that have no tests of the requested part."""
    if not config.option.part:
        return None
    if collection_path.is_dir():
        files = collection_path.rglob("test_*.py")
    elif collection_path.match("test_*.py"):
        files = [collection_path]
    else:
        return None
    return None if any(config.option.part in tiers.parts_in(file, config.rootpath) for file in files) else True


def _is_selected(item: pytest.Item, config: pytest.Config) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    if tiers.IN_SOAK:
        return "timed" in marks or not tiers.IS_TIMED
    if "soak" in marks:
        return False
    part = tiers.part_of(marks, item.path, config.rootpath)
    assert part in tiers.parts_in(item.path, config.rootpath), (
        f"--{part} cannot find {item.nodeid}: mark it in its own file"
    )
    return config.option.part in (None, part)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = {item: _is_selected(item, config) for item in items}
    config.hook.pytest_deselected(items=[item for item in items if not selected[item]])
    items[:] = [item for item in items if selected[item]]


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Nearly all objects that are created now live until the end, so garbage collections would find nothing."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_collection_finish() -> None:
    gc.freeze()  # else each full collection walks through thousands of tests, and stops the clients in this process
    gc.set_threshold(20_000)  # most objects die young by their reference count


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    tiers.test_is_marked_timed = item.get_closest_marker("timed") is not None


def _skip_reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
    return reason.removeprefix("Skipped: ")


def _failed_if_skipped_in_ci(report):
    if IN_CI and report.skipped:
        report.outcome, report.longrepr = "failed", f"CI allows no skipped test: {_skip_reason(report)}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _failed_if_skipped_in_ci((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return _failed_if_skipped_in_ci((yield))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reasons = Counter(_skip_reason(report).partition(": ")[0] for report in terminalreporter.stats.get("skipped", []))
    if reasons:
        terminalreporter.write_line(
            f"skipped {reasons.total()}: {'; '.join(sorted(reasons))} "
            "(as root, ./scripts/test --all installs the tools)",
            yellow=True,
        )
