"""Keeps a link from this member to each gateway in the replicated state."""

from __future__ import annotations

import math
from collections.abc import Mapping

import trio

from raftmft.core.gateways.commands import GatewayAdd
from raftmft.core.gateways.registry import Gateway
from raftmft.features.base import Node
from raftmft.features.gateways.link import GatewayLink, GatewayLinkState
from raftmft.node.runtime.tasks import Task, note_run
from raftmft.wakeups import next_beat
from raftmft.wire.gateway import HEARTBEAT_S


class GatewayLinks:
    """Starts and ends the links. A restored cluster has none until it resumes, because its original may still run."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._links: dict[str, GatewayLink] = {}
        self._added = trio.Event()
        node.state.subscribe(lambda *_: self._added.set(), (GatewayAdd,))
        node.state.on_installed(lambda: self._added.set())

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("gateway-links", self._run)]

    def states(self) -> Mapping[str, GatewayLinkState]:
        """Returns the state of each link, by the gateway's name."""
        return {name: link.state for name, link in self._links.items()}

    async def _run(self) -> None:
        machine = self._node.state.machine
        try:
            async with trio.open_nursery() as nursery:
                while True:
                    self._added = trio.Event()
                    gateways = {gateway.name: gateway for gateway in machine.gateways.all()}
                    self._adjust(gateways, nursery)
                    note_run()
                    with trio.move_on_at(next_beat(HEARTBEAT_S) if gateways else math.inf):
                        await self._added.wait()
        finally:
            self._links.clear()

    def _adjust(self, gateways: Mapping[str, Gateway], nursery: trio.Nursery) -> None:
        """A member that becomes a witness keeps its links, so that its remaining sessions can finish."""
        for name, link in list(self._links.items()):
            if name not in gateways:
                self._links.pop(name).revoke("it was removed with raftmft gateway remove")
            elif gateways[name].member_certificate != link.gateway.member_certificate:
                self._links.pop(name).revoke("its token was replaced; start it with the new token")
            else:
                link.update(gateways[name])
        if self._node.state.machine.settings.is_paused or self._node.is_witness():
            return
        for name in gateways.keys() - self._links.keys():
            self._links[name] = GatewayLink(self._node, gateways[name])
            nursery.start_soon(self._links[name].run)
