"""A cluster's state with a clock, its transfer index, and the API of receipts and reports, all in this process."""

from datetime import datetime

from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.fs.downloads import CLOSED
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.levels import CURRENT
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.manifest import Manifest
from raftmft.features.audit.api import AuditApi
from raftmft.features.audit.evidence_api import EvidenceApi
from raftmft.features.audit.reading import AuditReader
from raftmft.features.transfers.api import TransfersApi
from raftmft.features.transfers.model import TransferQuery
from raftmft.features.transfers.reports.activity import ActivityApi
from raftmft.features.transfers.reports.api import ReportsApi
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.operations import V1, Caller
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import Client, World

ADMIN = Caller("root", "admin")
MANAGER = Caller("admin token desk", "manager")


def ms(time):
    return int(datetime.fromisoformat(time).timestamp() * 1000)


class Partners(World):
    """The users acme and bolt, each with a session. Entries get the time `now_ms`."""

    def __init__(self, folder, level=CURRENT.newest):
        self.now_ms = ms("2023-10-01T00:00:00Z")
        super().__init__(folder)
        self.rise(level)
        for name in ("acme", "bolt"):
            self.ok(c.UserAdd(name))
        self.acme, self.bolt = self.login("acme"), self.login("bolt")
        self.reader, self.vault = AuditReader(self.machine.path, None), Vault(self.state, self, lambda: bytes(32))
        self.transfers = Transfers(folder / "transfers.db", self.state, self.barrier, self.reader)
        self.evidence = evidence = EvidenceApi(self.state, self, self.reader, self.vault)
        self.api = Client(
            [
                *evidence.operations(),
                *ReportsApi(self.state, self.transfers, self.reader, evidence.signing_key, self.read).operations(),
            ]
        )
        self.contents = {}

    async def read(self, manifest):
        yield self.contents[manifest.ids]

    def apply(self, command):
        (outcome,) = self.state.apply_batch(
            [CommittedEntry(self.machine.applied + 1, self.now_ms, c.Envelope(command))]
        )
        return outcome

    def upload(self, session, name, data=b"content", has_digest=True):
        """Returns the transfer's id."""
        begun = self.ok(c.BeginUpload(session, (name,), truncate=True))
        self.contents[chunk_id := blake3(data).digest()] = data
        self.ok(
            c.Publish(
                session,
                begun["upload"],
                Manifest(len(data), 0, chunk_id),
                begun["placement"],
                blake3(data).hexdigest() * has_digest,
            )
        )
        return str(self.machine.applied)

    def download(self, *reads):
        """Reports the complete download of each (session, name) in one entry."""
        opens = [(session, self.ok(c.OpenRead(session, (name,)))) for session, name in reads]
        self.ok(
            c.ReadReport(
                tuple(
                    (session, one["open"], one["size"], one["size"], CLOSED, ((0, one["size"]),))
                    for session, one in opens
                )
            )
        )

    def refuse(self, user, reason, detail="", times=1):
        failure = c.FailedOperation("upload_failed", reason, detail, times, user, "192.0.2.1:1", None, "/refused")
        self.ok(c.RecordFailures("id-n1", b"%d" % self.machine.applied, (failure,)))
        return str(self.machine.applied)

    async def newest(self, **filters):
        return (await self.transfers.page(TransferQuery(**filters))).transfers[0].id


class ManagedPartners(Partners):
    """The token desk manages the group ours, which has acme but not bolt."""

    caller = ADMIN

    def __init__(self, folder, level=CURRENT.newest):
        super().__init__(folder, level)
        self.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
        self.change(("add", "group", "ours", {"managers": ["token:desk"]}), ("join", "user", "acme", {"group": "ours"}))
        apis = (
            TransfersApi(self.state, self.transfers),
            AuditApi(self.state, self, self.reader),
            ActivityApi(self.state, self.transfers),
            self.evidence,
            ReportsApi(self.state, self.transfers, self.reader, self.evidence.signing_key, self.read),
        )
        self.api = Client([one for api in apis for one in api.operations()], self.authenticate)
        self.api.token = "any"

    async def authenticate(self, _):
        return self.caller

    def change(self, *changes):
        self.ok(c.Arrange(encode([Change(*one) for one in changes])))

    def share(self):
        grants = {"grants": [{"folder": "f", "at": "/", "path": "/", "rights": "all"}]}
        self.change(("add", "folder", "f", {}), ("set", "group", "ours", grants), ("set", "user", "bolt", grants))

    def put(self, user, name):
        return self.upload(self.login(user), name.encode())

    async def get(self, path, **query):
        return await self.api.get(V1 + path, **query)

    async def files(self, **query):
        return "".join(one["name"] for one in reversed((await self.get("/transfers", **query))["transfers"]))

    async def uploads(self, **query):
        report = await self.get("/reports/transfers", date="2023-10-01", **query)
        return {one["user"]: one["uploads"] for one in report["partners"]}
