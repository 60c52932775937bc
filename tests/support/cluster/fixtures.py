"""Fixtures with real node processes. No cluster outlives its test module, and one that may be damaged has one test."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.harness import SFTP
from tests.support.cluster.hosts import Hosts
from tests.support.cluster.injection import Timings
from tests.support.cluster.templates import ForkedCluster, Templates

Clusters = Callable[..., ForkedCluster]


def timings_of(request: pytest.FixtureRequest) -> Timings:
    """What the `timings` marks of a test or module ask for. The timing soak uses the production values."""
    marks = [] if tiers.IS_TIMED else reversed(list(request.node.iter_markers("timings")))
    return {path: value for mark in marks for table in mark.args for path, value in table.items()}


@pytest.fixture(scope="session")
def templates(tmp_path_factory: pytest.TempPathFactory) -> Templates:
    if SFTP is None:
        pytest.skip("OpenSSH's sftp is missing: apt-get install openssh-client")
    return Templates(lambda: tmp_path_factory.mktemp("template"))


def _clusters(request: pytest.FixtureRequest, templates: Templates, parent: Path) -> Iterator[Clusters]:
    with ExitStack() as made:

        def make(
            nodes: int = 3, *, workers: int = 1, replicas: int = 3, name: str = "c", start: bool = True
        ) -> ForkedCluster:
            cluster = templates.copy(parent / name, nodes, workers, replicas, timings_of(request))
            made.callback(templates.release, cluster)
            return cluster.start() if start else cluster

        yield make


@pytest.fixture
def clusters(request: pytest.FixtureRequest, templates: Templates, tmp_path: Path) -> Iterator[Clusters]:
    """Makes clusters for this test: `clusters(4, replicas=2)`. With `start=False` their files can be edited first."""
    yield from _clusters(request, templates, tmp_path)


@pytest.fixture(scope="module")
def module_clusters(
    request: pytest.FixtureRequest, templates: Templates, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Clusters]:
    """As `clusters`, for module-scoped fixtures."""
    yield from _clusters(request, templates, tmp_path_factory.mktemp("module"))


@pytest.fixture
def cluster(clusters: Clusters) -> ForkedCluster:
    """Three nodes for this test alone. It may damage them in any way."""
    return clusters(3)


@pytest.fixture
def five(clusters: Clusters) -> ForkedCluster:
    """Five nodes for this test alone."""
    return clusters(5)


@pytest.fixture(scope="module")
def shared_cluster(module_clusters: Clusters) -> ForkedCluster:
    """Three nodes for the tests of one module, which use their own names, and change no options, members or pins."""
    return module_clusters(3)


@pytest.fixture
def lone(clusters: Clusters) -> ForkedCluster:
    """One node for this test alone."""
    return clusters(1, name="lone")


@pytest.fixture
def hosts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Hosts]:
    """No members yet: the test makes them by init and join."""
    hosts = Hosts(tmp_path, timings=timings_of(request))
    try:
        yield hosts
    finally:
        hosts.destroy()
