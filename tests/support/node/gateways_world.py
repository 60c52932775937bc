"""The feature of gateways on a real state machine. A test sets the states of the member's links."""

from __future__ import annotations

from unittest.mock import MagicMock

from raftmft.core import commands as c
from raftmft.core.gateways.registry import token_hash
from raftmft.core.levels import CURRENT
from raftmft.features.gateways.feature import GatewaysFeature
from raftmft.features.gateways.link import GatewayLinkState
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.wire import gateway_token
from raftmft.wire.gateway import Report
from tests.support.node.api_world import MEMBERS, Client, World
from tests.support.node.features import features_of

GATEWAYS = "/api/v1/gateways"


class GatewaysWorld(World):
    def __init__(self, folder):
        super().__init__(folder)
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
        self.ok(c.FeatureRaise(CURRENT.newest))
        self.now_ms = now_ms()
        self.vault = Vault(self.state, self, lambda: bytes(32))
        self.links = {}
        self.dead = set()
        view = MagicMock(members=self.machine.members.list, alive=lambda member: member not in self.dead)
        self.feature = features_of(self.state, epoch=self, vault=self.vault, view=view).get(GatewaysFeature)
        self.feature.links.states = lambda: self.links
        self.api = Client(self.feature.operations())

    async def add(self, name="dmz1", address="192.0.2.10"):
        """Adds a gateway, and returns its decoded token."""
        return gateway_token.decode((await self.api.do("POST", GATEWAYS, {"name": name, "address": address}))["token"])

    def enroll(self, token, certificate=b"certificate"):
        return self.apply(c.GatewayEnroll(token.name, token_hash(token.secret), certificate))

    def connect(self, name="dmz1", members=("n1", "n2", "n3"), connections=0):
        report = Report("1.0", tuple(members), connections, 2, {"sftp": 22})
        self.links[name] = GatewayLinkState(True, "", self.now_ms, report)
