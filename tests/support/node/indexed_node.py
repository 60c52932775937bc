"""A state with audit packs, its transfer index and their routes, all in this process."""

import trio
from blake3 import blake3

from raftmft.cli.common import client
from raftmft.coordination.swim import DiskStatus
from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.log import AuditWriter
from raftmft.core.audit.proofs import draft
from raftmft.core.levels import CURRENT
from raftmft.core.manifest import Manifest
from raftmft.errors import RaftmftError
from raftmft.features.audit.api import AuditApi
from raftmft.features.audit.reading import AuditReader
from raftmft.features.transfers.api import TransfersApi
from raftmft.features.transfers.service import Transfers
from tests.support.node.api_world import NOW_MS, Client, World

LIST = "/api/v1/transfers"
PACK_RECORDS = 16


class Node(World):
    """A node whose audit records are written directly. `lost` has the packs that no member returns."""

    def __init__(self, folder, level=CURRENT.newest):
        folder.mkdir(exist_ok=True)
        super().__init__(folder)
        self.rise(level)
        self.path = folder / "transfers.db"
        self.chunks = {}
        self.lost = set()
        self.fetched = 0
        self.disk = DiskStatus.FINE
        self.seconds = 0
        self.restart()

    def restart(self, had_crashed=False):
        self.reader = reader = AuditReader(self.machine.path, self.fetch)
        self.transfers = Transfers(
            self.path, self.state, self.barrier, reader, lambda: self.disk, had_crashed=had_crashed
        )
        self.operations = [
            *TransfersApi(self.state, self.transfers).operations(),
            *AuditApi(self.state, self, reader, self.transfers.pack_filter).operations(),
        ]
        self.api, self.without_index = Client(self.operations), Client(AuditApi(self.state, self, reader).operations())

    async def fetch(self, chunk_id):
        self.fetched += 1
        if chunk_id in self.lost:
            raise RaftmftError("no member has it")
        return self.chunks[chunk_id]

    def upload(self, path, user="ann", kind="publish", target=None, outcome="ok"):
        """Writes one record in an entry of its own, a second after the previous one."""
        state = self.machine._state
        self.seconds += 1
        state.index = state.applied = state.applied + 1
        state.now_ms = NOW_MS + 1000 * self.seconds
        state.db.execute("BEGIN")
        AuditWriter(state).record(
            kind,
            user=user,
            path=path,
            target=target,
            member="id-n1",
            size=1,
            outcome=outcome,
            address=f"192.0.2.1:{5000 + self.seconds}",
            session=state.index,
            digest="ab" * 32,
        )
        state.save()
        state.db.execute("COMMIT")

    def grow(self, count, prefix="/f"):
        """Adds uploads, and packs all but the last few records."""
        for _ in range(count):
            self.upload(f"{prefix}{self.seconds}")
        self.pack()

    def pack(self):
        while self.machine.audit.count - self.machine.audit.packed()[0] > PACK_RECORDS:
            made = draft(self.machine.audit, PACK_RECORDS)
            self.chunks[chunk_id := blake3(made.data).digest()] = made.data
            self.ok(
                AuditPack(
                    made.records,
                    made.head,
                    made.root,
                    made.bloom,
                    Manifest(len(made.data), 0, chunk_id),
                    self.machine.settings.placement,
                )
            )

    async def paths(self, **query):
        """Of a complete answer."""
        answer = await self.api.get(LIST, limit=1000, **query)
        assert (answer["indexing"], answer["warnings"]) == (None, [])
        return [one["path"] for one in answer["transfers"]]

    def serve_commands(self, monkeypatch):
        def call(_, method, path, body=None, **__):
            answer = trio.run(self.api.ask, method, path, body)
            if answer.status != 200:
                raise RaftmftError(answer.json["error"])
            return answer.json

        monkeypatch.setattr(client.Client, "call", call)
        return self
