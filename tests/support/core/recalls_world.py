"""A world that stands in for the node behind the API of `file remove`, `file move` and `file erase`."""

from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.errors import YES
from raftmft.features.recalls.api import RecallsApi
from raftmft.node.consequences.confirmation import Confirmation
from raftmft.node.runtime.errors import Rejected
from tests.support.core.retention_world import ONE
from tests.support.core.transfers_world import Indexed


class Recalling(Indexed):
    """Requests go to the real handlers of the routes. `verdict` is the answer of all inspectors."""

    verdict = c.Verdict()
    snapshots = ()

    async def execute(self, command, timeout_s):
        return self.apply(command)

    async def execute_all(self, commands, timeout_s):
        return [await self.execute(command, timeout_s) for command in commands]

    async def barrier(self):
        pass

    async def judge(self, case):
        return self.verdict

    async def read_index(self, work):
        return work(self.indexed())

    async def list_snapshots(self, target):
        return {"snapshots": self.snapshots}

    async def _call(self, route, fields, verb="", answer=""):
        node = SimpleNamespace(state=self, epoch=self, inspector=self)
        self.api = api = RecallsApi(node, SimpleNamespace(read=self.read_index), self.list_snapshots)
        verb = verb or ("move" if "to" in fields else "remove")
        found = next(one for one in api.operations() if one.path.endswith(route + verb))
        call = SimpleNamespace(query=fields, body=fields, actor=ONE, confirmation=Confirmation(ONE, answer))
        return await found.handler(call)

    async def erase(self, path, answer=YES, reason="request 17", **fields):
        return await self._call("/file/", {"path": path, "reason": reason, **fields}, "erase", answer)

    async def preview(self, path, verb="", **fields):
        impact = await self._call("/impact/file-", {"path": path, **fields}, verb)
        return impact | {"text": "\n".join(impact["lines"] + impact["warnings"])}

    async def recall(self, path, **fields):
        return await self._call("/file/", {"path": path, **fields})

    async def refusal(self, path, **fields):
        """Returns the error of a request that must change no file."""
        before = self.machine.catalog.rows("SELECT * FROM dentries")
        with pytest.raises(Rejected) as raised:
            await self.recall(path, **fields)
        assert self.machine.catalog.rows("SELECT * FROM dentries") == before
        return str(raised.value)

    def users_trash(self):
        return [item.size for item in self.machine.user_trash.trash(self.ann, None, 100)[0]]
