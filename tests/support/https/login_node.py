"""The node's side of HTTPS logins, over a real state machine."""

from __future__ import annotations

from types import SimpleNamespace

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.levels import CURRENT
from raftmft.features.accounts.api.api_keys import ApiKeysApi
from raftmft.node.auth import logins
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.https import api_keys
from raftmft.node.services.https import logins as https_logins
from raftmft.wire.worker.https_logins import ConfirmLogin, LogInByCredential
from raftmft.wire.worker.routing import Routes
from tests.support.node.api_world import MEMBERS, Client, World
from tests.support.node.serving import CallbackEpoch, served

ADDRESS = "192.0.2.7:1"
KEYS = "/api/v1/users/{}/api-keys"


class Node(World, CallbackEpoch):
    """The user ann has the password "right"."""

    def __init__(self, folder):
        super().__init__(folder)
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"n", "1", CURRENT.newest))
        self.ok(c.FeatureRaise(CURRENT.newest))
        self.ok(c.UserAdd("ann", "hash of right"))
        self.logins = logins.Logins(self.state, self, MEMBERS[0].id, lambda: bytes(32))
        self.worker = SimpleNamespace(sessions={}, addresses={})
        service = https_logins.HttpsLogins(
            self.state, self, MEMBERS[0].id, self.logins, SimpleNamespace(entered=lambda *_: None)
        )
        service.verifiers["api-key"] = api_keys.ApiKeyService(self.state, self, self.logins).verify
        self._routes, self.api = Routes(service), Client(ApiKeysApi(self.state, self).operations())

    def change(self, words, **fields):
        self.ok(c.Arrange(encode([Change(*words.split(), fields)]), "root"))

    async def log_in(self, secret="right", user="ann", kind="password", address=ADDRESS):
        """The login, or the code and text of its refusal."""
        try:
            return await served(self._routes, self.worker, LogInByCredential(kind, user, secret, address))
        except Rejected as refusal:
            return refusal.code, str(refusal)

    async def confirms(self, login):
        return await served(self._routes, self.worker, ConfirmLogin(login.session, login.credential))

    async def refusals(self):
        await self.logins.finish()
        return [(record["target"], record["outcome"]) for record in self.machine.audit.query(kind="login_refused")]
