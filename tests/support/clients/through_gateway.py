"""Sends the clients of the matrices through a real gateway, in `./scripts/soak gateway` only."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support import tiers
from tests.support.cluster.gateways import gateway
from tests.support.cluster.harness import Cluster


@contextmanager
def gateway_if_selected(cluster: Cluster, *options: object) -> Iterator[None]:
    """In that soak, replaces each node's addresses for clients with those of a gateway that has these options."""
    if not tiers.USES_GATEWAY:
        yield
        return
    with gateway(cluster, "dmz", *options) as dmz:
        cluster.about = dmz.front.about
        yield
        assert "Traceback" not in dmz.log and dmz.process.poll() is None, dmz.log
