"""Decides which members may serve an FTP session that arrives at this node."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple, Protocol

from raftmft.coordination.routing import SERVING
from raftmft.core.identity.credentials.bans import covers, parse_host
from raftmft.core.options import FTP_PLAIN_KEY, FTP_ROUTING_KEY, ON
from raftmft.node.host.settings import Settings
from raftmft.node.listener.https_certificate import ServedCertificate
from raftmft.node.members.copies import WITNESS
from raftmft.node.members.roster import Roster
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.workers import Workers
from raftmft.wire.refusal import NO_QUORUM


class RoutingParts(Protocol):
    """The parts of a node (server/components.py) on which the decision depends."""

    me: str
    settings: Settings
    state: ReplicatedState
    epoch: Epoch
    view: ClusterView
    roster: Roster
    workers: Workers


class Unavailable(NamedTuple):
    """Why this node serves no FTP. If `is_brief`, as during an election, a connection waits a little for its end."""

    reason: str
    is_brief: bool = False


class FtpRouting:
    """Routes between members with the very same certificate, because many FTP clients pin its fingerprint."""

    def __init__(self, node: RoutingParts, certificate: Callable[[], ServedCertificate | None]) -> None:
        self._node = node
        self._certificate = certificate

    @property
    def audience(self) -> int:
        """This node's `LoadReport.ftps_audience`."""
        certificate = self._certificate()
        return certificate.short_fingerprint if certificate is not None and self._node.settings.has_ftp else 0

    def unavailable(self) -> Unavailable | None:
        """Returns why this node does not serve new sessions now, or None. During a stop notice, it still does."""
        node = self._node
        mine = self._node.roster.mine()
        if mine is not None and mine.mode not in SERVING:
            return Unavailable(f"this node is {'a ' * (mine.mode == WITNESS)}{mine.mode}; connect to another one")
        if not node.view.has_quorum() or not node.epoch.is_valid:
            return Unavailable(NO_QUORUM, is_brief=True)
        if mine is None or not mine.joined or not node.workers.live or self._certificate() is None:
            return Unavailable("this node is starting; try again in a moment", is_brief=True)
        return None

    def refusal(self) -> str:
        """Returns why this node neither serves nor relays new sessions, or ""."""
        why = self.unavailable()
        return "" if why is None or (not why.is_brief and self.has_peers()) else why.reason

    def has_peers(self) -> bool:
        """Whether there is a live member in a serving mode to which this node may relay."""
        view = self._node.view
        return self._is_on() and any(
            member != self._node.me
            and view.alive(member)
            and load["mode"] in SERVING
            and load["ftps_audience"] == self.audience
            for member, load in view.loads().items()
        )

    def stays_here(self, client: str) -> bool:
        """Whether the client may omit TLS. Its password and files must not cross the network between the members."""
        address = parse_host(client)
        return any(covers(network, address) for network in self._node.state.machine.options.get(FTP_PLAIN_KEY))

    def choose(self, excluded: Collection[str], may_relay: bool) -> str | None:
        """Returns the member for a new session, or None."""
        node = self._node
        chosen = node.view.choose(excluded, ftps_audience=self.audience) if may_relay and self._is_on() else None
        if chosen not in (None, node.me):
            return chosen
        return None if self.unavailable() else node.me

    def _is_on(self) -> bool:
        """Workers get their FTP settings only when the first epoch has begun."""
        machine = self._node.state.machine
        return bool(self.audience and self._node.epoch.begun.is_set() and machine.options.get(FTP_ROUTING_KEY) == ON)
