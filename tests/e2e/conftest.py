"""Fixtures with real processes: one cluster shared by the tests that only use it, fresh ones for those that hurt it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.harness import SFTP, Cluster
from tests.e2e.hosts import Hosts


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if "e2e" in Path(item.path).parts:
            item.add_marker(pytest.mark.e2e)
            if SFTP is None:
                item.add_marker(pytest.mark.skip(reason="OpenSSH's sftp is missing: apt-get install openssh-client"))


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes; tests must leave them running and use names of their own."""
    cluster = Cluster(tmp_path_factory.mktemp("shared") / "c")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture(scope="package")
def mortals(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The cluster behind `cluster`."""
    cluster = Cluster(tmp_path_factory.mktemp("mortal") / "c")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One node, so that all that comes is its own to bear. Tests may set options, and set them again if they matter."""
    cluster = Cluster(tmp_path_factory.mktemp("lone") / "c", 1)
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three nodes that may be hurt. They are healed afterwards for the next test: killed nodes run again, options and
    modes are as at first. Names are the test's own. A test that hurts more is marked `fresh` and has them for itself.
    """
    if request.node.get_closest_marker("fresh") is None:
        mortals: Cluster = request.getfixturevalue("mortals")
        yield mortals
        try:
            mortals.heal()
        except BaseException:
            mortals.renew()  # the next test is not to fail for this one
            raise
        return
    cluster = Cluster(request.getfixturevalue("tmp_path") / "c")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture
def five(tmp_path: Path) -> Iterator[Cluster]:
    """Five fresh nodes that may be hurt."""
    cluster = Cluster(tmp_path / "c", 5)
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    """No members yet: made by init and join."""
    hosts = Hosts(tmp_path)
    try:
        yield hosts
    finally:
        hosts.stop()
