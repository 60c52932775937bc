"""The admin API of api_world.py with uploads and an advancing clock."""

from __future__ import annotations

from raftmft.features.accounts.api.sessions import SessionsApi
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.features.retention.api import RetentionApi
from raftmft.node.api.operations import Caller
from raftmft.server.admin.files import FilesApi
from tests.support.core import machine_world
from tests.support.node import api_world


class World(api_world.World):
    """Adds the shorthands for uploads, and a clock that advances with each entry."""

    begin, publish, put, rise = (getattr(machine_world.World, name) for name in ("begin", "publish", "put", "rise"))
    placement = machine_world.World.placement
    index = property(lambda self: self.machine.applied)

    def apply(self, command):
        self.now_ms = api_world.NOW_MS + 1000 * self.index
        return super().apply(command)

    async def value(self, command, **_):
        return await super().value(command)

    def client(self, actor="root", role="admin"):
        async def authenticate(_):
            return Caller(actor, role)

        areas = [
            UsersApi(self.state, self),
            SessionsApi(self.state, self),
            SharingApi(self.state, self),
            RetentionApi(self.state, self, None),
            FilesApi(self.state, self, None, None, None),
        ]
        client = api_world.Client([one for area in areas for one in area.operations()], authenticate)
        client.token = "secret"
        return client
