"""Three members for tests that treat them as separate hosts (hosts.py), but are not about `init` and `join`."""

from __future__ import annotations

import pytest

from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.host_steps import add_user
from tests.support.cluster.hosts import Host, Hosts

NAMES = ["n1", "n2", "n3"]
CLUSTER_NAME = "dev"


@pytest.fixture
def members(clusters: Clusters, hosts: Hosts) -> list[Host]:
    """The running members NAMES, with the user ann. Copying a template is quicker than `host_steps.three`."""
    folder = clusters(len(NAMES), start=False).folder
    made = [Host(name, folder / name) for name in NAMES]
    hosts.start(*made)
    hosts.settle(*made)
    add_user(hosts, made[0], "ann")
    hosts.settle(*made)
    return made
