"""In CI (RAFTMFT_CI=1) a test may be skipped only for a reason that is listed here.

./scripts/test runs three tests at once, since those with real clusters wait half of their time. One begins with
those that make clusters of their own, one with the cluster that may be hurt, and one with the cluster that may not; the
second half of those with clusters of their own goes to whichever is free first.
"""

from __future__ import annotations

import gc
import os
import signal

import hypothesis
import pytest

from raftmft.cli.dev import PORTS_VARIABLE, port_range

ALLOWED_SKIPS: tuple[str, ...] = (
    "rclone is missing",
    "lftp is missing",
    "psftp is missing",
    "pscp is missing",
    "dbclient is missing",
    "curl is missing",
    " cannot: ",  # tests/e2e/test_clients.py: a client without such a command
    "sshfs is missing",
    "restic is missing",
    "duplicity is missing",
    "git is missing",
    "slapd is missing",
    "node is missing",
    "ssh2-sftp-client is missing",
    # tests/e2e/clients/languages.py: the language, or the library
    "php is missing",
    "java is missing",
    "javac is missing",
    "ruby is missing",
    "perl is missing",
    "phpseclib2 is missing",
    "phpseclib3 is missing",
    "jsch is missing",
    "net-sftp is missing",
    "Net::SFTP::Foreign is missing",
    "ssh2 is missing",
    "ssh2 of node.js is missing",
    "ssh2-1.0 is missing",
    "ssh2-1.2 is missing",
    "ssh2-1.3 is missing",
    "paramiko3 is missing",
    "paramiko4 is missing",
    "axe-core is missing",  # without npm
    "helm is missing",  # without micromamba
    "the released commit is missing",  # in a shallow clone
    "mounting needs /dev/fuse",
    "needs root for network namespaces",
    "needs root to mount a small disk",
    "needs root for loop-mounted disks",
    "needs root to give a directory away",
    "needs root and OpenSSH's sftp-server, to keep it in a home",
    "this machine has no IPv6",
    "no C compiler for a shifted clock",
)

OWN, SHARED, MORTAL = "clusters of their own", "the shared cluster", "the mortal cluster"
MORE, PANEL = "more clusters of their own", "the cluster with a browser"
LONG = (OWN, SHARED, MORTAL, MORE, PANEL)
"""Groups that one process has, one test after another; they begin first. Any other group is a file."""

_unlisted: list[str] = []


def pytest_configure(config: pytest.Config) -> None:
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell's background job, whose programs would inherit it
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # How long an example takes says more of the machine than of the code. CI tries the same examples each time.
    hypothesis.settings.register_profile("raftmft", deadline=None, derandomize=bool(os.environ.get("RAFTMFT_CI")),
                                         suppress_health_check=[hypothesis.HealthCheck.too_slow])
    hypothesis.settings.load_profile("raftmft")
    # Processes that make clusters at the same time must not choose the same ports.
    if worker := getattr(config, "workerinput", None):
        low, high = port_range()
        each = (high - low) // worker["workercount"]
        low += each * (int(worker["workerid"][2:]) % worker["workercount"])
        os.environ[PORTS_VARIABLE] = f"{low}-{low + each}"


def _group(item: pytest.Item) -> str:
    fixtures = set(getattr(item, "fixturenames", ()))
    if "e2e" in item.path.parts:
        if "shared_cluster" in fixtures:
            return SHARED
        if "mortals" in fixtures or ("cluster" in fixtures and item.get_closest_marker("fresh") is None):
            return MORTAL
        return OWN if item.path.name < "test_r" else MORE
    if item.path.parent.name == "panel":
        return PANEL
    return OWN if item.path.name == "test_dev.py" else str(item.path)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):  # one of several processes
        groups = {item: _group(item) for item in items}
        items.sort(key=lambda item: LONG.index(groups[item]) if groups[item] in LONG else len(LONG))
        for item, group in groups.items():
            item.add_marker(pytest.mark.xdist_group(group))


def pytest_collection_finish() -> None:
    gc.freeze()  # else each full collection walks through thousands of tests, and stops the clients in this process


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.skipped and os.environ.get("RAFTMFT_CI"):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
        if not any(allowed in reason for allowed in ALLOWED_SKIPS):
            _unlisted.append(f"{report.nodeid}: {reason}")


def pytest_sessionfinish(session: pytest.Session) -> None:
    if _unlisted:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for line in _unlisted:
        terminalreporter.write_line(f"CI does not allow this skip (tests/conftest.py): {line}", red=True)
