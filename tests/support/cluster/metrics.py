"""Reads the metrics of a real node."""

from __future__ import annotations

import requests

from tests.support.cluster.harness import Cluster


def metric(cluster: Cluster, node: str, name: str) -> float:
    with requests.Session() as session:
        session.trust_env = False
        lines = session.get(f"{cluster.node(node)['admin']}/metrics").text.splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"raftmft_{name} "))
