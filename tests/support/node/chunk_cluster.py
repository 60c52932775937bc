"""A cluster of the parts that keep chunks: all of the product's own, over one log, with links and disks in memory and
in virtual time. All that could take time takes a random one, and clients go on while members sweep, lag and crash.

What is checked all the time: what is published lies on a write quorum of its present owners, and whoever opens a file
reads it whole, however long that takes. At the end, when all is quiet: every chunk that a file consists of is on each
of its owners, once, and nothing else is anywhere.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio
from blake3 import blake3

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.local_chunks import ChunkDamaged, LocalChunks
from raftmft.cluster.repairer import Repairer
from raftmft.coordination.survival import write_quorum
from raftmft.core import commands as c
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.levels import LEVELS
from raftmft.core.machine.database import open_reader
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.core.members import placement
from raftmft.errors import OutcomeUnknown, RaftmftError
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.dedup import Deduplicator
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.locator import ChunkLocator
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.surplus import Surplus
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.runtime.errors import Rejected, value_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import Files
from raftmft.node.services.reads import Reads
from raftmft.node.services.staged_uploads import StagedUploads
from raftmft.store.format import Location
from raftmft.wire.worker import names, reads, uploads
from raftmft.wire.worker.chunks import OfferChunk, PutChunk
from raftmft.wire.worker.routing import Routes
from tests.support.core.machine_world import TRASH_OFF, open_machine
from tests.support.node.layouts import fixed_policy
from tests.support.node.serving import CallbackEpoch, CallbackReplicator, responded, served
from tests.support.suite.first_raise import share_raises

MEMBERS = 4
USERS = ("ann", "bob")
NAMES = tuple(f"file{number}".encode() for number in range(5))
CONTENTS = [bytes([number]) * 100 for number in range(10)]
"""Each stands for a full chunk: nothing here looks at how long they are."""
IDS = [blake3(content).digest() for content in CONTENTS]


class Lost(AssertionError):
    """A file could not be read, or was published with fewer copies than it was promised."""


class Index:
    """As store.table.ChunkTable, for a few chunks."""

    def __init__(self) -> None:
        self.places: dict[bytes, list[Location]] = {}
        self.arrived: list[bytes] = []
        self.checked = 0

    @property
    def position(self) -> int:
        return len(self.arrived)

    def stored_since(self, position: int, limit: int) -> tuple[list[bytes], int] | None:
        return self.arrived[position : position + limit], min(position + limit, self.position)

    def mark_checked(self, position: int) -> None:
        self.checked = position

    def sync(self) -> None: ...

    def ids_after(self, after: bytes, limit: int) -> list[bytes]:
        return sorted(chunk_id for chunk_id in self.ids() if chunk_id > after)[:limit]

    def __len__(self) -> int:
        return sum(map(len, self.places.values()))

    def get(self, chunk_id: bytes) -> Location | None:
        return next(iter(self.all(chunk_id)), None)

    def all(self, chunk_id: bytes) -> list[Location]:
        return list(self.places.get(chunk_id, ()))

    def add(self, chunk_id: bytes, place: Location) -> None:
        self.places.setdefault(chunk_id, []).append(place)
        self.arrived.append(chunk_id)

    def discard(self, chunk_id: bytes, place: Any) -> bool:
        places = self.places.get(chunk_id, [])
        if place not in places:
            return False
        places.remove(place)
        return True

    def ids(self, start: int = 0) -> list[bytes]:
        return [chunk_id for chunk_id, places in self.places.items() if places]

    def repeated(self) -> list[bytes]:
        return [chunk_id for chunk_id, places in self.places.items() if len(places) > 1]


class Disk:
    """What a crash leaves of a member's chunks: all that was synced; here that is all."""

    def __init__(self) -> None:
        self.index = Index()
        self.end = 64
        self.data: dict[int, bytes] = {}
        self.directory = "/nowhere"

    def __len__(self) -> int:
        return len(self.index)

    def find(self, chunk_id: bytes) -> Location | None:
        return self.index.get(chunk_id)

    def find_many(self, ids):
        return list(map(self.find, ids))

    def place(self, chunk_id: bytes, data: bytes) -> Location:
        """A worker's append, which the node is told of later."""
        self.data[self.end] = bytes(data)
        place = Location("w-000001.seg", self.end, len(data))
        self.end = self.end + 200
        return place

    def append(self, chunk_id: bytes, data: bytes) -> Location:
        place = self.place(chunk_id, data)
        self.index.add(chunk_id, place)
        return place

    def sync(self, _: Iterable[str]) -> None: ...

    def read(self, place: Any, chunk_id: bytes) -> bytes:
        data = self.data.get(place.offset, b"")
        if blake3(data).digest() != chunk_id:
            raise ChunkDamaged("the place was reclaimed")
        return data

    read_unverified = read

    def check(self, place: Any, chunk_id: bytes) -> None:
        self.read(place, chunk_id)

    def forget(self, chunk_id: bytes, place: Any) -> None:
        """The copy is bad."""
        self.index.discard(chunk_id, place)

    def drop(self, chunk_id: bytes, place: Any) -> None:
        """Room is reclaimed at once: the worst case for whoever still counts on it."""
        if self.index.discard(chunk_id, place):
            del self.data[place.offset]


class Marker:
    """As cluster.repairer.Marker, in memory."""

    def __init__(self) -> None:
        self.index = self.placement = self.losses = 0

    def move(self, index: int, placement: int, losses: int = 0) -> None:
        self.index = index
        self.placement = placement

    def stamp(self) -> tuple[int, int]:
        return 0, 0


class Cluster:
    """One log, and who is up. `random` decides everything."""

    def __init__(
        self, folder: Path, seed: int, replicas: int, *, uses_counts: bool = False, stages: bool = False
    ) -> None:
        self.stages = stages
        self.uses_counts = uses_counts
        """Without reference counts, every sweep reads all files."""
        self.random = random.Random(seed)
        self.replicas = replicas
        self.quorum = write_quorum(self.replicas)
        self.log: list[CommittedEntry] = []
        self.newest = share_raises(open_machine(folder / "newest.db"))
        self.members = [Member(self, f"n{number}", folder) for number in range(MEMBERS)]
        self.counts: Counter[str] = Counter()
        self.background: trio.Nursery

    async def start(self, background: trio.Nursery) -> None:
        """All members serve, and there are users."""
        self.background = background
        specs = tuple(
            c.MemberSpec(m.name, m.name, "127.0.0.1", 7000 + n, 7000 + n, 7000 + n, f"{n:064x}")
            for n, m in enumerate(self.members)
        )
        self.append(
            c.Bootstrap("test", "c0ffee", specs, "ssh-ed25519 AAAA host", b"sealed", b"sealed", replicas=self.replicas)
        )
        for user in USERS:
            self.append(c.UserAdd(user))
        for member in self.members:
            await member.begin()
        self.append(c.FeatureRaise(LEVELS[-1].number))
        self.append(TRASH_OFF)  # so that there is garbage to sweep

    def append(self, command: c.Command, later_ms: int = 0) -> int:
        """The command is committed."""
        self.log.append(
            CommittedEntry(len(self.log) + 1, 1_700_000_000_000 + len(self.log) + later_ms, c.Envelope(command))
        )
        (self.last_outcome,) = self.newest.apply_batch(self.log[-1:])
        if isinstance(command, c.Publish | c.PublishStaged) and self.last_outcome.rejection is None:
            self._check_copies(command.manifest.id_list())
        return len(self.log)

    def _check_copies(self, ids: list[bytes]) -> None:
        storing = [placement.StorageMember(m.id, m.weight, m.zone) for m in self.newest.members.list() if m.stores]
        for chunk_id in ids:
            owners = placement.owners(chunk_id, storing, self.replicas)
            if sum(m.name in owners and m.disk.find(chunk_id) is not None for m in self.members) < self.quorum:
                raise Lost(f"chunk {chunk_id.hex()[:8]} is published, and too few of {owners} hold it")

    async def pause(self, most_s: float = 0.05) -> None:
        """Anything may take a while, and now and then long."""
        await trio.sleep(self.random.random() * most_s * (20 if self.random.random() < 0.03 else 1))


class Member(CallbackEpoch, CallbackReplicator):
    """One member in its present life. The state and the disk outlive it."""

    def __init__(self, cluster: Cluster, name: str, folder: Path) -> None:
        self.cluster = cluster
        self.name = name
        self.machine = share_raises(open_machine(folder / f"{name}.db"))
        self.disk = Disk()
        self.marker = Marker()
        self.life = 0
        self.has_space = True
        self.is_up = False

    async def begin(self) -> None:
        """The member begins anew, and knows nothing of what its clients had in hand."""
        self.life += 1
        self.is_up = True
        self.scope = trio.CancelScope()
        self.handlers: dict[str, Any] = {}
        self.outcomes: dict[int, Any] = {}
        self.begun = trio.Event()
        self.state = ReplicatedState(self.machine)
        self.local_chunks = LocalChunks(self.disk)  # type: ignore[arg-type]
        self.fetcher = ChunkFetcher(
            self.name, self._get, self.local_chunks, lambda member: self._peer(member).is_up, self._ranked
        )
        self.counts = ReferenceCounts(
            Path(f"{self.machine.path}.references"),
            self.state,
            self.fetcher.read,
            lambda: self.has_space and self.cluster.uses_counts,
        )
        self.repairer = Repairer(
            self.state.manifests_since,
            lambda chunk_id: self.name in self.owners(chunk_id),
            lambda: self.machine.applied,
            self.local_chunks,
            self.fetcher,
            self.marker,  # type: ignore[arg-type]
            placement=lambda: self.machine.settings.placement,
        )
        replicas = self.cluster.replicas
        quorum = self.cluster.quorum
        coverage = Coverage(
            self.name,
            self,
            self.local_chunks,
            self.fetcher,
            self,
            self._storing,
            lambda: replicas,
            lambda: self.machine.settings.placement,
            fixed_policy(lambda: quorum),
        )
        hits = Deduplicator(self.name, self, self.local_chunks, self.fetcher.read, self.state)  # type: ignore[arg-type]
        in_use = InUse(self.machine.uploads.is_live, self.machine.namespace.is_current, self.fetcher.read)
        holders = ChunkLocator(self.name, self, self.local_chunks.find_many)
        self.presence = Presence(self._is_here, self._others, lambda _: True, holders.who_holds, self.fetcher.read)
        self.chunks = Chunks(
            self.name,
            self.disk,
            self,
            self.fetcher,
            self.repairer,
            self._storing,
            lambda: replicas,
            coverage,
            fixed_policy(lambda: quorum),
            hits,
            in_use,
            None,
        )
        self.reads = Reads(self.state, self, self.name)  # type: ignore[arg-type]
        self.files = Files(self.state, self, self.chunks, self.reads)  # type: ignore[arg-type]
        self.staged = StagedUploads(self.state, self, self.chunks, lambda: True)  # type: ignore[arg-type]
        self.surplus = Surplus(
            self.name,
            self,
            self.local_chunks,
            self.disk,
            self.machine.path,
            self._placed,
            hits.shares,  # type: ignore[arg-type]
            self.fetcher.read,
            self.counts,
            mark_path=Path(f"{self.machine.path}.surplus"),
        )
        self.sweeper = Sweeper(
            self.name,
            self.state,
            self,
            self,
            self.local_chunks,
            self.disk,
            in_use,
            self.surplus,
            self.fetcher.read,
            self.counts,
            settle_s=0.5,
            pause_s=0.2,
        )
        self.worker = SimpleNamespace(name="w", sessions={}, addresses={})
        self.cluster.background.start_soon(self._live, self.scope, hits)
        await self.cluster.pause()
        self.apply(self.cluster.append(c.MemberBoot(self.name, b"%d" % self.life, "1.0", LEVELS[-1].number)))
        self.begun.set()

    async def _live(self, scope: trio.CancelScope, hits: Deduplicator) -> None:
        with scope:
            async with trio.open_nursery() as nursery:
                self.nursery = nursery
                await nursery.start(self.counts.run)
                for part in (self.local_chunks.run, hits.run, self.repairer.run, self.sweeper.run, self.reads.run):
                    nursery.start_soon(part)

    async def crash(self) -> None:
        """The process is gone in the middle of everything; what it had proposed may still be committed."""
        self.is_up = False
        self.scope.cancel()

    # --- epoch and log ---------------------------------------------------------------------------
    def apply(self, index: int) -> None:
        """All entries up to `index` are applied."""
        entries = self.cluster.log[self.machine.applied : index]
        for entry, outcome in zip(entries, self.state.apply_batch(entries) if entries else (), strict=True):
            self.outcomes[entry.index] = outcome

    async def value(self, command: c.Command, *, timeout_s: float = 4.5) -> dict[str, Any]:
        await self.cluster.pause()
        if self.cluster.random.random() < 0.05:  # given up here, and committed all the same, or not
            self.cluster.background.start_soon(self._late, command)
            raise OutcomeUnknown("nobody answered in time")
        index = self.cluster.append(command)
        await self.cluster.pause()
        self.apply(max(index, self.machine.applied))
        return value_of(self.outcomes[index])

    async def execute(self, command: c.Command, *, timeout_s: float = 4.5) -> Any:
        return SimpleNamespace(value=await self.value(command), rejection=None, ok=True)

    async def _late(self, command: c.Command) -> None:
        await self.cluster.pause(1.0)
        if self.cluster.random.random() < 0.7:
            self.cluster.append(command)

    async def barrier(self, *, timed: bool = False) -> None:
        await self.cluster.pause()
        index = len(self.cluster.log)
        await self.cluster.pause()
        self.apply(max(index, self.machine.applied))

    # --- links, copies ---------------------------------------------------------------------------
    def _peer(self, name: str) -> Member:
        return next(member for member in self.cluster.members if member.name == name)

    def handle(self, op: str, handler: Callable[..., Any]) -> None:
        self.handlers[op] = handler

    async def request(self, member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> Any:
        await self.cluster.pause()
        peer = self._peer(member)
        life = peer.life
        if not peer.is_up:
            raise PeerUnreachable(f"{member} is down")
        value = await peer.handlers[op](self.name, args)
        await self.cluster.pause()
        if not peer.is_up or peer.life != life:
            raise PeerUnreachable(f"{member} went down")
        return value

    async def _get(self, member: str, chunk_id: bytes) -> bytearray | None:
        await self.cluster.pause()
        peer = self._peer(member)
        if not peer.is_up:
            raise PeerUnreachable(f"{member} is down")
        data = await peer.local_chunks.read(chunk_id)
        return None if data is None else bytearray(data)

    async def replicate(self, chunk: Any, owners: Iterable[str], need: Any) -> tuple[str, ...]:
        return await self.put(chunk.id, lambda: self.disk.read(chunk.source, chunk.id), owners, need)

    async def put(
        self, chunk_id: bytes, load: Callable[[], bytes], owners: Iterable[str], need: Any
    ) -> tuple[str, ...]:
        """As Replicator.put: the rest of the copies arrive later, or never."""
        wanted = need.copies()
        data = load()
        held = []
        enough = trio.Event()

        async def one(member: str) -> None:
            await self.cluster.pause(0.3)
            peer = self._peer(member)
            if not peer.is_up or self.cluster.random.random() < 0.1:
                return
            try:
                await peer.local_chunks.durable(await peer.local_chunks.add(chunk_id, data, again=True))
            except RaftmftError:
                return
            held.append(member)
            if len(held) >= wanted:
                enough.set()

        for member in owners:
            if member != self.name:
                self.cluster.background.start_soon(one, member)
        if wanted > 0:
            with trio.move_on_after(10):
                await enough.wait()
            if len(held) < wanted:
                raise RaftmftError("no quorum of owners")
        return tuple(held)

    # --- placement -------------------------------------------------------------------------------
    def _placed(self) -> tuple[int, list[placement.StorageMember], int]:
        return self.machine.settings.placement, self._storing(), self.cluster.replicas

    def _storing(self) -> list[placement.StorageMember]:
        return [placement.StorageMember(m.id, m.weight, m.zone) for m in self.machine.members.list() if m.stores]

    def owners(self, chunk_id: bytes) -> tuple[str, ...]:
        return placement.owners(chunk_id, self._storing(), self.cluster.replicas)

    def _ranked(self, chunk_id: bytes) -> tuple[str, ...]:
        leaving = [m.id for m in self.machine.members.list() if not m.stores]
        return (*placement.ranking(chunk_id, self._storing()), *leaving)

    def _is_here(self, chunk_id: bytes) -> bool:
        return self.local_chunks.find(chunk_id) is not None

    def _others(self) -> dict[str, str]:
        return {m.id: m.name for m in self.machine.members.list() if m.id != self.name}


class Client:
    """A session on one member, doing what workers do."""

    def __init__(self, member: Member, user: str) -> None:
        self.member = member
        self.user = user
        self.cluster = member.cluster

    async def log_in(self) -> None:
        member = self.member
        machine = self.member.machine
        row = machine.users.get(self.user)
        value = await member.value(
            c.Login(
                member.name,
                machine.members.epoch(member.name),
                self.user,
                "192.0.2.1:5000",
                "publickey",
                row.credential,
            )
        )
        self.session = value["session"]
        member.worker.sessions[self.session] = self.user

    async def run(self) -> None:
        """Logs in, does something a few times, and leaves."""
        member = self.member
        await self.log_in()
        doings = (self.upload, self.upload, self.sync, self.read, self.read, self.remove, self.rename, self.copy)
        if self.cluster.stages:
            doings += (self.stage,) * 4
        for _ in range(self.cluster.random.randint(1, 5)):
            doing = self.cluster.random.choice(doings)
            try:
                await doing(self.cluster.random.choice(NAMES))
                self.cluster.counts[doing.__name__] += 1
            except Lost:
                raise
            except RaftmftError as trouble:
                self.cluster.counts[type(trouble).__name__] += 1
            await self.cluster.pause()
        member.chunks.in_use.over(self.session)
        member.worker.sessions.pop(self.session, None)
        await member.execute(c.Logout(self.session))

    async def ask(self, kind: type[Any], *fields: Any, **named: Any) -> Any:
        """Sends a message of this session."""
        message = kind(self.session, *fields, **named)
        return await served(Routes(self.member.files, self.member.staged), self.member.worker, message)

    async def begin(self, name: bytes, *, truncate: bool = True) -> uploads.Begun:
        return await self.ask(uploads.BeginUpload, (name,), create=True, truncate=truncate)

    async def checkpoint(self, upload: int, ids: bytes) -> None:
        await self.ask(uploads.Checkpoint, upload, (), Manifest(len(ids) // 32 * CHUNK_SIZE, 0, ids))

    async def store(self, upload: int, number: int) -> bytes:
        """One chunk, offered first or not."""
        member = self.member
        chunk_id = IDS[number]
        data = CONTENTS[number]
        if self.cluster.random.random() < 0.5:
            offered = await member.chunks.offer(member.worker, OfferChunk(upload, chunk_id))
            await self.cluster.pause()
            if offered:
                return chunk_id
        place = member.disk.place(chunk_id, data)
        await self.cluster.pause()
        await responded(partial(member.chunks.put, member.worker, PutChunk(upload, chunk_id, *place)))
        return chunk_id

    async def fill(self, upload: int) -> bytes:
        return b"".join(
            [
                await self.store(upload, self.cluster.random.randrange(len(CONTENTS)))
                for _ in range(self.cluster.random.randint(1, 3))
            ]
        )

    async def publish(self, upload: int, ids: bytes, *, goes_on: bool = False) -> None:
        content = Manifest(len(ids) // 32 * CHUNK_SIZE, 0, ids)
        await self.ask(uploads.Publish, upload, (), content, "", c.Attrs(), goes_on=goes_on)

    async def upload(self, name: bytes) -> None:
        """A file is put, given up, or left as a partial."""
        upload = (await self.begin(name)).upload
        try:
            ids = await self.fill(upload)
            way = self.cluster.random.random()
            if way < 0.2:
                await self.checkpoint(upload, ids)
            if way > 0.1:
                await self.publish(upload, ids)
                return
        except RaftmftError:
            await self.ask(uploads.EndUpload, upload, (), keep=True)
            raise
        await self.ask(uploads.EndUpload, upload, (), keep=way < 0.05)

    async def stage(self, name: bytes) -> None:
        """A chunk is stored before any open is committed. It is then published, or adopted by an ordinary upload."""
        member = self.member
        upload = 0
        parent = member.machine.namespace.find(self.user, (name,)).parent
        staged = await self.ask(uploads.BeginStaging)
        try:
            chunk_id = await self.store(staged, self.cluster.random.randrange(len(CONTENTS)))
            content = Manifest(CHUNK_SIZE - 1, 0, chunk_id)
            await self.cluster.pause(0.5)
            if self.cluster.random.random() < 0.3:
                upload = (await self.begin(name)).upload
                await self.ask(uploads.AdoptStaged, staged, upload, content)
            else:
                target = c.UploadTarget(parent, name, 0, 0, 0o644, "/", None)
                await self.ask(uploads.PublishStaged, (), target, staged, content, "", c.Attrs())
            await served(Routes(member.staged), member.worker, uploads.EndStaging(staged))
            if upload:
                await self.cluster.pause(0.5)
                await self.publish(upload, chunk_id)
        except RaftmftError:
            await served(Routes(member.staged), member.worker, uploads.EndStaging(staged))
            if upload:
                await self.ask(uploads.EndUpload, upload, (), keep=False)
            raise

    async def sync(self, name: bytes) -> None:
        """A file that is published again and again while it is open; what it was continued from is read on."""
        begun = await self.begin(name, truncate=False)
        upload = begun.upload
        ids = begun.base.content.ids
        try:
            for _ in range(3):
                await self.read_all(ids)
                kept = ids[: 32 * self.cluster.random.randint(0, 2)]
                ids = kept + await self.fill(upload)
                await self.publish(upload, ids, goes_on=True)
                await self.cluster.pause(0.5)
            await self.read_all(ids)
        finally:
            await self.ask(uploads.EndUpload, upload, (), keep=False)

    async def read_all(self, ids: bytes) -> None:
        """Every chunk can be had, after whatever time."""
        life = self.member.life
        for at in range(0, len(ids), 32):
            await self.cluster.pause(0.5)
            for attempt in range(200):
                try:
                    assert await self.member.fetcher.read(ids[at : at + 32]) in CONTENTS
                    break
                except RaftmftError as trouble:
                    if self.member.life != life or not self.member.is_up:
                        return
                    if attempt == 199:
                        raise Lost(f"{self.member.name}: {trouble}") from None
                    await trio.sleep(0.1)  # members that are down come back

    async def read(self, name: bytes) -> None:
        """A file is read whole, whatever becomes of its name meanwhile."""
        opened = await self.ask(reads.OpenFile, (name,))
        await self.cluster.pause(4.0)
        await self.read_all(opened.content.ids)
        size = opened.content.size
        await self.ask(reads.ReadEnded, opened.open, size, size, "closed", ((0, size),))

    async def remove(self, name: bytes) -> None:
        await self.ask(names.Remove, (name,))

    async def rename(self, name: bytes) -> None:
        await self.ask(names.Rename, (name,), (self.cluster.random.choice(NAMES),), replace=True)

    async def copy(self, name: bytes) -> None:
        """copy-data: another file shares the chunks of an open one."""
        opened = await self.ask(reads.OpenFile, (name,))
        upload = (await self.begin(self.cluster.random.choice(NAMES))).upload
        try:
            await self.cluster.pause(0.5)
            await self.ask(uploads.CopyData, upload, opened.open, opened.content, opened.content.size)
            await self.ask(reads.ReadEnded, opened.open, 0, opened.content.size, "closed", ())
            await self.cluster.pause(0.5)
            await self.publish(upload, opened.content.ids)
        except RaftmftError:
            await self.ask(uploads.EndUpload, upload, (), keep=False)
            raise


async def storm(cluster: Cluster, *, clients: int, crashes: int) -> None:
    """Clients come and go on all members, of which one at a time crashes or gets another weight."""

    async def client() -> None:
        member = cluster.random.choice(cluster.members)
        if member.is_up and member.begun.is_set():
            scope = member.scope
            try:
                with trio.CancelScope() as own:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(_follow, scope, member, member.life, own)
                        await Client(member, cluster.random.choice(USERS)).run()
                        nursery.cancel_scope.cancel()
            except* RaftmftError:
                cluster.counts["session lost"] += 1

    async def trouble() -> None:
        for _ in range(crashes):
            await cluster.pause(3.0)
            member = cluster.random.choice(cluster.members)
            if cluster.random.random() < 0.4:
                cluster.append(c.MemberSet(member.name, weight=cluster.random.choice((50, 100, 200))))
                continue
            await member.crash()
            await cluster.pause(3.0)
            await member.begin()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trouble)
        for _ in range(clients):
            nursery.start_soon(client)
            await cluster.pause(0.4)
    for session in cluster.newest.sessions.list():  # those whose end was never committed
        cluster.append(c.Logout(session.id))
    cluster.append(c.UserAdd("later"), later_ms=600_000)  # reads whose end nobody reported hold nothing any more


async def _follow(_: trio.CancelScope, member: Member, life: int, own: trio.CancelScope) -> None:
    while member.life == life and member.is_up:
        await trio.sleep(0.05)
    own.cancel()


def surplus_and_missing(cluster: Cluster) -> tuple[list[str], list[str]]:
    """What lies where it should not, or too often; and what does not lie where it should. An owner may have a copy for
    each home that names the chunk.
    """
    for member in cluster.members:  # entries come late, and one that lags would miss what the others rightly deleted
        member.apply(len(cluster.log))
    any_member = cluster.members[0]
    reader = open_reader(any_member.machine.path)
    homes: dict[bytes, set[int]] = {chunk_id: set() for chunk_id in IDS}
    for page in all_contents(reader):
        for uid, content in page:
            for chunk_id in content.id_list():
                homes[chunk_id].add(uid)
    reader.close()
    surplus = []
    missing = []
    for member in cluster.members:
        for number, chunk_id in enumerate(IDS):
            copies = len(member.disk.index.all(chunk_id))
            most = len(homes[chunk_id]) if member.name in any_member.owners(chunk_id) else 0
            if copies > most:
                surplus.append(f"{member.name} has {copies} of {number}, not {most}")
            elif most and not copies:
                missing.append(f"{member.name} lacks {number}")
    return surplus, missing


__all__ = ["CHUNK_SIZE", "CONTENTS", "IDS", "Client", "Cluster", "Lost", "Rejected", "storm", "surplus_and_missing"]
