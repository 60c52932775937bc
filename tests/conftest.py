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
from tests.support.suite import ports, slow_results

pytest_plugins = ["tests.support.suite.durations", "tests.support.cluster.fixtures",
                  "tests.support.repository.fixtures", "tests.support.partners.fixtures"]

IN_CI = bool(os.environ.get("RAFTMFT_CI"))
MARKERS = (
    "slow: takes more than a few seconds, or needs more than Python and the OpenSSH client; not in the quick tier",
    "promise(*numbers): shows these promises of docs/contract.md with real processes; in the quick tier",
    "soak: a further round, seed or combination of something that the suite tests; only in soaks",
    "timed: calls tiers.assert_within; the timing soak runs it",
    "timings(*tables): the timings of the nodes that it forks (tests/support/cluster/injection.py)",
    "e2e: starts real node processes and real clients",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="only the quick tier (tests/support/tiers.py)")
    parser.addoption("--remaining", action="store_true", help="only the tests that are not in the quick tier")


def pytest_configure(config: pytest.Config) -> None:
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background job, whose programs would inherit it
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # How long an example takes says more of the machine than of the code. Only soaks try new examples each time.
    hypothesis.settings.register_profile("raftmft", deadline=None, derandomize=not tiers.IN_SOAK,
                                         suppress_health_check=[hypothesis.HealthCheck.too_slow])
    hypothesis.settings.load_profile("raftmft")
    ports.claim()
    if IN_CI and config.getoption("--quick"):
        tiers.forbid_servers()
    if not tiers.IN_SOAK:
        # Only soaks draw examples from the constants in the source. Finding them takes each process seconds, and any
        # edit would change the examples of all tests.
        providers.is_local_module_file = lambda _: False
        results = TemporaryDirectory(prefix="raftmft-results-", ignore_cleanup_errors=True)
        config.add_cleanup(results.cleanup)
        slow_results.reuse(Path(results.name))


def _has_real_processes(path: Path, config: pytest.Config) -> bool:
    name = f"{os.path.relpath(path, config.rootpath)}/".removeprefix("tests/")
    return any(name.startswith(f"{folder}/") for folder in tiers.REAL_PROCESS_FOLDERS)


def _mentions_promise(path: Path) -> bool:
    return "mark.promise(" in path.read_text()


def _mentions_slow(path: Path) -> bool:
    return "mark.slow" in path.read_text()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The quick tier does not even import the other end-to-end tests: their libraries may not be installed.

    To save time, --remaining does not import the files that have only quick tests.
    """
    has_real_processes = _has_real_processes(collection_path, config)
    if config.getoption("--remaining") and collection_path.match("test_*.py"):
        return None if has_real_processes or _mentions_slow(collection_path) else True
    if not config.getoption("--quick") or not has_real_processes:
        return None
    if collection_path.is_dir():
        files = list(collection_path.rglob("test_*.py"))
    elif collection_path.match("test_*.py"):
        files = [collection_path]
    else:
        return None
    return None if any(map(_mentions_promise, files)) else True


def _is_selected(item: pytest.Item, config: pytest.Config) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    if tiers.IN_SOAK:
        return "timed" in marks or not tiers.IS_TIMED
    if "soak" in marks:
        return False
    has_real_processes = _has_real_processes(item.path, config)
    is_quick = "slow" not in marks and ("promise" in marks or not has_real_processes)
    if is_quick and has_real_processes:
        assert _mentions_promise(item.path), f"the quick tier cannot find {item.nodeid}: mark it in its own file"
    if not is_quick and not has_real_processes:
        assert _mentions_slow(item.path), f"--remaining cannot find {item.nodeid}: mark it in its own file"
    return not config.getoption("--remaining" if is_quick else "--quick")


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
        terminalreporter.write_line(f"skipped {reasons.total()}: {'; '.join(sorted(reasons))} "
                                    "(as root, ./scripts/test --all installs the tools)", yellow=True)
