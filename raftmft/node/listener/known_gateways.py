"""What this member knows about the gateways, for everything that names the addresses and ports that clients dial."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.machine.state_machine import Machine
from raftmft.node.listener.origins import Origins, gateway_origin
from raftmft.wire.gateway import Report


class KnownGateway(NamedTuple):
    """`report` is its latest one, also during an outage. It is empty if this node has received none."""

    name: str
    pool: str
    report: Report
    is_connected: bool = True

    @property
    def may_have_ftps(self) -> bool:
        """Whether it has an FTPS port, or its ports are unknown."""
        return self.report.has_ftps or not self.report.ports


def known_gateways(machine: Machine, origins: Origins) -> list[KnownGateway]:
    """Returns all gateways of the cluster."""
    return [
        KnownGateway(
            one.name,
            one.pool,
            origins.gateway_reports.get(gateway_origin(one.name), Report()),
            gateway_origin(one.name) in origins.gateways_heard_s,
        )
        for one in machine.gateways.all()
    ]
