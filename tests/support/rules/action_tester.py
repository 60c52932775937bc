"""The route that tests an action, on a state machine in this process."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftmft.core import commands as c
from raftmft.core.options import HOSTS_KEY
from raftmft.features.rules.api import RulesApi
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import Client, World

ROUTE = "/api/v1/action-test"


class ActionTestWorld(World):
    """Rules may connect to 127.0.0.1."""

    def __init__(self, folder: Path, **settings: Any) -> None:
        super().__init__(folder)
        self.rise()
        self.allow("127.0.0.1")
        vault = Vault(self.state, self, lambda: bytes(32))
        rules = RulesApi(self.state, self, vault, None, Settings("n1", "n1", **settings))
        self.operations = rules.operations()
        self.tester = rules._tester
        self.api = Client(self.operations)

    def allow(self, hosts: str) -> None:
        self.ok(c.ConfigSet(HOSTS_KEY, hosts))

    async def test(self, kind: str, options: dict[str, str], **more: Any) -> dict[str, Any]:
        return dict(await self.api.do("POST", ROUTE, {"step": {"kind": kind, "options": options}, **more}))
