"""The result of an action is stored only as far as its target has space, and never again and again."""

from contextlib import aclosing
from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.identity.commands import Arrange
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.features.audit.reading import AuditReader
from raftmft.features.rules import delivery, dispatcher, results
from raftmft.features.rules.actions.base import ActionKind
from raftmft.features.rules.actions.files import TARGET_OPTIONS
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.model import ACTIONS, KINDS
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.node.chunks.presence import Presence
from raftmft.node.egress.errors import Failed
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import NOW_MS, Client, World
from tests.support.node.chunk_cluster import Cluster
from tests.support.node.sweeping import contents_of, without_threads

pytestmark = pytest.mark.slow

PIECE = bytes(100)
SOURCE_BYTES = 100
__all__ = ["without_threads"]  # virtual time would run on while a real thread works


class Node(World):
    """Its rule expands each *.z to `size` bytes. `stored` counts the bytes that all attempts passed to the disks."""

    def __init__(self, folder):
        super().__init__(folder)
        self.rise()
        self.ok(c.UserAdd("ann"))
        self.session = self.login("ann")
        self.size = self.stored = self.produced = 0
        self.volume = (0, 0)
        vault = Vault(self.state, self, lambda: bytes(32))
        checks = ReuseChecks(self.machine, Presence(lambda _: True, dict, bool, None, None))
        self.api = Client(
            [
                *RulesApi(self.state, self, vault, AuditReader(self.machine.path, None)).operations(),
                *EventsApi(self.state, self, checks).operations(),
            ]
        )
        self.delivery = delivery.Delivery(
            "id-n1",
            self.state,
            Services(self.machine, self, vault, SimpleNamespace(store=self.store), None, None, lambda: self.volume),
        )

    async def expand(self, options, job):
        async def pieces():
            for _ in range(self.size // len(PIECE)):
                self.produced += len(PIECE)
                yield PIECE

        content = pieces()
        try:
            await job.write(options["to"], content)
        finally:
            await content.aclose()

    async def store(self, pieces, commit):
        size = 0
        async for piece in pieces:
            size += len(piece)
            self.stored += len(piece)
        await commit(manifest(size), "0" * 64, self.machine.settings.placement)

    def set_user(self, name="ann", **terms):
        self.ok(Arrange(encode([Change("set", "user", name, terms)])))

    def upload(self, name, size):
        begun = self.ok(c.BeginUpload(self.session, (name,), truncate=True))
        self.ok(c.Publish(self.session, begun["upload"], manifest(size), begun["placement"]))

    async def start(self, size, options="to=/ann/out"):
        self.size = size
        await self.api.do(
            "POST", "/api/v1/rules", {"name": "r", "on": ["upload"], "names": "*.z", "actions": [f"expand {options}"]}
        )
        self.upload(b"a.z", SOURCE_BYTES)

    async def until(self, condition):
        """Returns the event once it meets the condition, in virtual time."""
        with trio.fail_after(600):
            while not condition(event := self.machine.events.get(1)):
                await trio.sleep(0.1)
        return event

    async def ended(self):
        return await self.until(lambda event: event.state != "waiting")

    async def tried_three_times(self):
        return await self.until(lambda event: event.attempts >= 3 or event.state != "waiting")


def manifest(size):
    return Manifest(size, 0, bytes(32) * -(-size // CHUNK_SIZE))


@pytest.fixture
async def node(tmp_path, monkeypatch, nursery):
    monkeypatch.setattr(dispatcher, "now_ms", lambda: NOW_MS + int(1000 * trio.current_time()))
    node = Node(tmp_path)
    kind = ActionKind({"to": None, **TARGET_OPTIONS}, len, None, node.expand, needs_file=True)
    for kinds in (ACTIONS, KINDS):
        monkeypatch.setitem(kinds, "expand", kind)
    nursery.start_soon(node.delivery.run)
    return node


@pytest.mark.parametrize(("term", "cause"), [("quota_bytes", "quota of user ann"), ("max_upload_bytes", "upload size")])
async def test_a_result_that_can_never_fit_fails_at_once_until_retried(node, autojump_clock, term, cause):
    node.set_user(**{term: 1000})
    await node.start(5000)
    event = await node.ended()
    assert (event.state, event.attempts) == ("failed", 1) and cause in event.error
    assert node.stored <= 1000 and node.produced == 1100
    node.set_user(**{term: 5100})
    await node.api.do("POST", "/api/v1/events/retry", {"id": 1})
    assert (await node.ended()).state == "done"
    assert node.machine.catalog.stored("user", "ann") == (2, 5100)


@pytest.mark.parametrize("free", [0, 300])
async def test_a_result_waits_for_a_full_quota_without_being_written_again(node, autojump_clock, free):
    node.set_user(quota_bytes=1000)
    node.upload(b"other", 1000 - SOURCE_BYTES - free)
    await node.start(500)
    event = await node.tried_three_times()
    assert event.state == "waiting" and f"needs 500 bytes, but the quota of user ann has {free} bytes" in event.error
    assert (node.stored, node.produced) == (free, 500)
    node.upload(b"other", 400)
    assert (await node.ended()).state == "done"


async def test_a_replaced_file_frees_its_space(node, autojump_clock):
    node.set_user(quota_bytes=1000, max_files=2)
    node.upload(b"out", 900)
    await node.start(900, "to=/ann/out exists=overwrite")
    event = await node.tried_three_times()
    assert (event.state, node.stored) == ("done", 900)


async def test_the_senders_upload_size_limit_applies_to_a_result_in_another_home(node, autojump_clock):
    node.ok(c.UserAdd("bob"))
    node.set_user(max_upload_bytes=SOURCE_BYTES)
    await node.start(900, "to=/bob/out")
    event = await node.ended()
    assert event.state == "failed" and "maximum upload size of user ann" in event.error


@pytest.mark.parametrize(
    ("volume", "state", "cause"),
    [((9000, 300), "waiting", "disks have 300 bytes left"), ((400, 300), "failed", "capacity of 400 bytes")],
)
async def test_without_a_quota_the_disks_limit_a_result(node, autojump_clock, volume, state, cause):
    node.volume = volume
    await node.start(500)
    event = await node.tried_three_times()
    assert (event.state, node.stored) == (state, 300) and cause in event.error


@pytest.mark.parametrize(
    ("options", "max_files", "state", "cause"),
    [
        ("to=/ann/a.z", 0, "waiting", "/ann/a.z exists"),
        ("to=/ann/a.z exists=fail", 0, "failed", "/ann/a.z exists"),
        ("to=/ann/a.z/x", 0, "waiting", "/ann/a.z is not a directory"),
        ("to=/ann/out", 1, "waiting", "quota of 1 files"),
    ],
)
async def test_nothing_is_written_for_a_blocked_target(node, autojump_clock, options, max_files, state, cause):
    node.set_user(max_files=max_files)
    await node.start(500, options)
    event = await node.tried_three_times()
    assert (event.state, node.produced) == (state, 0) and cause in event.error


async def test_a_large_expansion_is_measured_and_then_stored_in_one_attempt(node, autojump_clock, monkeypatch):
    monkeypatch.setattr(results, "MAX_UNMEASURED_BYTES", 0)
    await node.start(9000)
    event = await node.until(lambda event: event.error or event.state == "done")
    assert event.state == "done" and node.stored == results.MAX_UNMEASURED_EXPANSION * SOURCE_BYTES + 9000


async def test_the_chunks_of_an_abandoned_result_are_swept(tmp_path, autojump_clock):
    async def endless():
        for number in range(256):
            yield bytes([number]) * CHUNK_SIZE

    cluster = Cluster(tmp_path, 1, 2)
    cluster.random.random = lambda: 0.5  # nothing fails
    guard = results.ResultGuard("/ann/out", [results.Limit(2 * CHUNK_SIZE, "is too large", is_final=True)], 1, 0)
    async with trio.open_nursery() as background:
        await cluster.start(background)
        for member in cluster.members:
            await member.barrier()
        async with aclosing(endless()) as pieces:
            with pytest.raises(Failed, match="too large"):
                await contents_of(cluster.members[0]).store(guard.admit(pieces, None), None)
        assert max(len(member.disk) for member in cluster.members) == 2
        with trio.fail_after(3600):
            while any(len(member.disk) for member in cluster.members):
                await trio.sleep(1)
        background.cancel_scope.cancel()
