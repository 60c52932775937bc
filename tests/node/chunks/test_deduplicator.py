"""Deduplication: what a home consists of, who is asked, and that only a write quorum of durable copies is a hit."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.cluster.hello import PeerUnreachable
from raftmft.core import commands as c
from raftmft.core.fs.home_content import LEAST_OFFERED
from raftmft.core.manifest import CHUNK_SIZE, IDS_PER_INDEX, Manifest
from raftmft.core.members.placement import StorageMember
from raftmft.errors import RaftmftError
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.dedup import MAX_IDS, OPERATION, Deduplicator
from raftmft.node.chunks.home_index import SLICE, HomeIndex
from raftmft.node.chunks.inuse import InUse
from raftmft.wire.worker.chunks import OfferChunk
from tests.support.core.machine_world import World, content
from tests.support.node.layouts import fixed_policy

pytestmark = pytest.mark.slow

MIB = CHUNK_SIZE
OWNERS = ("a", "b", "c")
LOAD_LIMIT_S = 60.0
"""A home's set is whole after `refresh`, on a slow machine too."""


def ids_of(size: int, seed: int) -> list[bytes]:
    return content(size, seed).id_list()


@pytest.fixture
def state(tmp_path: Path) -> World:
    """Ann and bob, each with a session."""
    made = World(tmp_path / "state.db")
    made.boot()
    for user in ("ann", "bob"):
        made.user(user)
    return made


def uid(world: World, user: str) -> int:
    row = world.machine.users.get(user)
    assert row is not None
    return row.uid


class Cluster:
    """`a` asks. `held`: which member holds which chunk. `log`: who was asked or synced, in order."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.log = list[str]()
        self.held: dict[str, set[bytes]] = {member: set() for member in OWNERS}
        self.down: set[str] = set()
        self.gates: dict[str, trio.Event] = {}
        self.indexes: dict[bytes, bytes] = {}
        links = SimpleNamespace(handle=lambda op, handler: setattr(self, "answer", handler), request=self.request)
        self.hits = Deduplicator("a", links, self, self.read_index, SimpleNamespace(machine=world.machine))  # type: ignore[arg-type]
        self.hits._homes.load_limit_s = LOAD_LIMIT_S

    # holdings
    def find(self, chunk_id: bytes) -> Any:
        return chunk_id if chunk_id in self.held["a"] else None

    def touch(self, chunk_id: bytes, callback: Any) -> bool:
        if chunk_id not in self.held["a"]:
            return False
        self.log.append("a synced")
        callback("the disk failed" if "a" in self.down else "")
        return True

    # links
    async def request(self, member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> list[bool]:
        assert op == OPERATION
        self.log.append(f"{member} asked")
        if member in self.gates:
            await self.gates[member].wait()
        if member in self.down:
            raise PeerUnreachable("down")
        return [chunk_id in self.held[member] for chunk_id in args["ids"]]

    async def read_index(self, index_id: bytes) -> bytes:
        if index_id not in self.indexes:
            raise RaftmftError("nobody has it")
        return self.indexes[index_id]

    def everywhere(self, ids: list[bytes]) -> None:
        for held in self.held.values():
            held |= set(ids)


@pytest.fixture
async def cluster(state: World, nursery: trio.Nursery) -> Cluster:
    made = Cluster(state)
    await nursery.start(made.hits.run)
    return made


async def begun(cluster: Cluster, user: str) -> int:
    session = cluster.world.login(user)
    return await cluster.hits.begin(cluster.world.begin(session, "upload")["upload"])


# --- who may know ------------------------------------------------------------------------------------------------
async def test_deduplication_is_limited_to_the_users_home_unless_the_scope_is_cluster(cluster: Cluster) -> None:
    cluster.world.put(cluster.world.login("ann"), "file", 3 * MIB)
    ids = ids_of(3 * MIB, 1)
    cluster.everywhere(ids)
    ann = await begun(cluster, "ann")
    bob = await begun(cluster, "bob")
    assert all([await cluster.hits.hit(ann, chunk_id, OWNERS, 2) for chunk_id in ids])
    cluster.log.clear()
    for chunk_id in ids:
        assert not await cluster.hits.hit(bob, chunk_id, OWNERS, 2)
        assert not await cluster.hits.hit(0, chunk_id, OWNERS, 2), "an upload that ended has no home"
    assert cluster.log == [], "no question leaves and no sync is waited for: a miss is a miss at once"
    cluster.world.ok(c.ConfigSet("dedup.scope", "cluster"))
    assert all([await cluster.hits.hit(bob, chunk_id, OWNERS, 2) for chunk_id in ids])
    cluster.world.ok(c.ConfigSet("dedup.scope", "home"))
    assert not await cluster.hits.hit(bob, ids[0], OWNERS, 2)


@pytest.mark.parametrize("change", ["removed", "replaced"])
async def test_chunks_of_removed_or_overwritten_files_are_not_deduplicated(cluster: Cluster, change: str) -> None:
    world = cluster.world
    session = world.login("ann")
    world.put(session, "file", 2 * MIB)
    world.put(session, "other", 2 * MIB, seed=2)
    cluster.everywhere(ids_of(2 * MIB, 1) + ids_of(2 * MIB, 2))
    ann = await begun(cluster, "ann")
    assert await cluster.hits.hit(ann, ids_of(2 * MIB, 1)[0], OWNERS, 2)
    if change == "removed":
        world.ok(c.Remove(session, (b"file",)))
    else:
        world.put(session, "file", 5)
    assert not await cluster.hits.hit(ann, ids_of(2 * MIB, 1)[0], OWNERS, 2)
    assert await cluster.hits.hit(ann, ids_of(2 * MIB, 2)[0], OWNERS, 2)


async def test_an_upload_is_deduplicated_against_all_previously_published_files(cluster: Cluster) -> None:
    session = cluster.world.login("ann")
    for seed in range(1, 6):
        cluster.world.put(session, f"file{seed}", 2 * MIB, seed=seed)
        cluster.everywhere(ids_of(2 * MIB, seed))
        ann = await begun(cluster, "ann")
        for known in range(1, seed + 1):
            assert await cluster.hits.hit(ann, ids_of(2 * MIB, known)[1], OWNERS, 2)


# --- what is a hit -----------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("holders", "down", "is_hit"),
    [
        ("abc", "", True),
        ("ab", "", True),
        ("bc", "", False),
        ("a", "", False),
        ("abc", "c", True),
        ("abc", "bc", False),
        ("abc", "a", True),
        ("ab", "a", False),
    ],
)
async def test_a_hit_needs_confirmation_from_a_write_quorum_of_owners(
    cluster: Cluster, holders: str, down: str, is_hit: bool
) -> None:
    cluster.world.put(cluster.world.login("ann"), "file", MIB)
    (chunk_id,) = ids_of(MIB, 1)
    for member in holders:
        cluster.held[member].add(chunk_id)
    cluster.down = set(down)
    assert await cluster.hits.hit(await begun(cluster, "ann"), chunk_id, OWNERS, 2) is is_hit


async def test_a_hit_waits_for_a_local_sync_and_a_write_quorum(cluster: Cluster, nursery: trio.Nursery) -> None:
    cluster.world.put(cluster.world.login("ann"), "file", MIB)
    (chunk_id,) = ids_of(MIB, 1)
    cluster.everywhere([chunk_id])
    cluster.gates = {"b": trio.Event(), "c": trio.Event()}
    ann = await begun(cluster, "ann")
    answers = list[bool]()

    async def ask() -> None:
        answers.append(await cluster.hits.hit(ann, chunk_id, OWNERS, 2))

    nursery.start_soon(ask)
    await trio.testing.wait_all_tasks_blocked()
    assert answers == [] and sorted(cluster.log) == ["a synced", "b asked", "c asked"]
    cluster.gates["c"].set()
    await trio.testing.wait_all_tasks_blocked()
    assert answers == [True], "the slowest owner is not waited for"


async def test_a_queried_member_syncs_and_reports_the_chunks_that_it_stores(cluster: Cluster) -> None:
    ids = ids_of(3 * MIB, 1)
    cluster.held["a"] = {ids[0], ids[2]}
    assert await cluster.answer("b", {"ids": ids}) == [True, False, True]  # type: ignore[attr-defined]
    assert cluster.log == ["a synced"] * 2
    assert await cluster.answer("b", {"ids": ids[1:2]}) == [False]  # type: ignore[attr-defined]
    cluster.down = {"a"}
    with pytest.raises(RaftmftError, match="the disk failed"):
        await cluster.answer("b", {"ids": ids})  # type: ignore[attr-defined]
    for wrong in (None, [b"short"], [ids[0]] * (MAX_IDS + 1), ["x" * 32]):
        with pytest.raises(ValueError, match="chunk ids"):
            await cluster.answer("b", {"ids": wrong})  # type: ignore[attr-defined]


async def test_an_offer_records_its_placement_and_is_rechecked_after_a_reduced_quorum(cluster: Cluster) -> None:
    quorum = 2
    epoch = 7
    coverage = SimpleNamespace(epoch=lambda: epoch)
    chunks = Chunks(
        "a",
        None,
        None,
        None,
        None,
        lambda: [StorageMember(o, 1) for o in OWNERS],
        lambda: 3,
        coverage,  # type: ignore[arg-type]
        fixed_policy(lambda: quorum),
        cluster.hits,
        InUse(lambda upload: True, lambda file, version: True, None),
        None,
    )  # type: ignore[arg-type]
    cluster.world.put(cluster.world.login("ann"), "file", MIB)
    (chunk_id,) = ids_of(MIB, 1)
    cluster.held["a"].add(chunk_id)
    number = cluster.world.begin(cluster.world.login("ann"), "upload")["upload"]
    worker: Any = object()
    chunks.begin(number, worker, 9)
    args = OfferChunk(number, chunk_id)
    assert await chunks.offer(worker, args) is False
    cluster.held["b"].add(chunk_id)
    assert await chunks.offer(worker, args) is True
    assert chunks._uploads[number].oldest_epoch == 7
    chunks.check_all_held(number)
    cluster.down = {"b", "c"}
    quorum = 1
    assert await chunks.offer(worker, args) is True
    assert chunks._uploads[number].oldest_epoch == 0, "those who are away may be back when it is published"
    with pytest.raises(RaftmftError, match="has ended"):
        await chunks.offer(object(), args)  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="32 bytes"):
        await chunks.offer(worker, OfferChunk(number, b"x"))


# --- the sets ----------------------------------------------------------------------------------------------------
def homes_of(world: World, nursery: trio.Nursery, cluster: Cluster, **bounds: int) -> HomeIndex:
    return HomeIndex(
        lambda: world.machine.references, world.machine.path, cluster.read_index, load_limit_s=LOAD_LIMIT_S, **bounds
    )


async def test_large_files_are_indexed_except_below_an_unreadable_index_chunk(
    state: World, cluster: Cluster, nursery: trio.Nursery
) -> None:
    rows = [i.to_bytes(32, "little") for i in range(1, IDS_PER_INDEX + 3 * SLICE)]
    contents = [b"".join(rows[:IDS_PER_INDEX]), b"".join(rows[IDS_PER_INDEX:])]
    indexes = [b"i" * 32, b"j" * 32]
    session = state.login("ann")
    begun_at = state.begin(session, "large")
    state.ok(
        c.Publish(
            session, begun_at["upload"], Manifest(len(rows) * MIB, 1, b"".join(indexes)), state.placement, "", c.Attrs()
        )
    )
    cluster.indexes[indexes[1]] = contents[1]
    homes = homes_of(state, nursery, cluster)
    await nursery.start(homes.run)
    await homes.refresh(uid(state, "ann"))
    known = [homes.refers(uid(state, "ann"), row) for row in rows]
    assert known == [False] * IDS_PER_INDEX + [True] * (len(rows) - IDS_PER_INDEX)
    assert not homes.refers(uid(state, "ann"), b"z" * 32) and not homes.refers(uid(state, "bob"), rows[-1])


async def test_a_sparse_file_uses_few_entries_of_the_home_index(
    state: World, cluster: Cluster, nursery: trio.Nursery
) -> None:
    hole = b"h" * 32
    last = b"l" * 32
    contents = {b"i" * 32: hole * IDS_PER_INDEX, b"j" * 32: hole * (IDS_PER_INDEX - 1) + last}
    cluster.indexes |= contents
    session = state.login("ann")
    upload = state.begin(session, "sparse")["upload"]
    state.ok(
        c.Publish(
            session,
            upload,
            Manifest(32 * IDS_PER_INDEX * MIB, 1, b"i" * 32 * 31 + b"j" * 32),
            state.placement,
            "",
            c.Attrs(),
        )
    )
    homes = homes_of(state, nursery, cluster)
    await nursery.start(homes.run)
    await homes.refresh(uid(state, "ann"))
    assert homes.refers(uid(state, "ann"), hole) and homes.refers(uid(state, "ann"), last) and homes.chunks == 3


async def test_the_home_index_is_bounded_and_keeps_the_newest_files(
    state: World, cluster: Cluster, nursery: trio.Nursery
) -> None:
    homes = homes_of(state, nursery, cluster, home_chunks=40, most_chunks=60)
    await nursery.start(homes.run)
    for user in ("ann", "bob"):
        session = state.login(user)
        for seed in range(1, 21):
            state.put(session, f"file{seed}", 4 * MIB, seed=seed)
            await homes.refresh(uid(state, user))
            assert homes.refers(uid(state, user), ids_of(4 * MIB, seed)[3])
            assert homes.chunks <= 60
    assert not homes.refers(uid(state, "bob"), ids_of(4 * MIB, 1)[0])
    assert not homes.refers(uid(state, "ann"), ids_of(4 * MIB, 20)[0]), "the home that was used last has the room"


async def test_indexing_of_a_huge_file_stops_at_the_limit_of_its_home(
    state: World, cluster: Cluster, nursery: trio.Nursery
) -> None:
    rows = [i.to_bytes(32, "little") for i in range(1, IDS_PER_INDEX + SLICE + 1)]
    contents = {b"i" * 32: b"".join(rows[:IDS_PER_INDEX]), b"j" * 32: b"".join(rows[IDS_PER_INDEX:])}
    cluster.indexes |= contents
    session = state.login("ann")
    upload = state.begin(session, "huge")["upload"]
    state.ok(c.Publish(session, upload, Manifest(len(rows) * MIB, 1, b"".join(contents)), state.placement))
    homes = homes_of(state, nursery, cluster, home_chunks=SLICE - 1)
    await nursery.start(homes.run)
    await homes.refresh(uid(state, "ann"))
    assert homes.chunks == SLICE
    assert homes.refers(uid(state, "ann"), rows[0]) and not homes.refers(uid(state, "ann"), rows[-1])


async def test_at_least_one_slice_of_a_file_is_indexed_even_beyond_the_limit(
    state: World, cluster: Cluster, nursery: trio.Nursery
) -> None:
    state.put(state.login("ann"), "file", 60 * MIB)
    homes = homes_of(state, nursery, cluster, home_chunks=16, most_chunks=32)
    await nursery.start(homes.run)
    await homes.refresh(uid(state, "ann"))
    assert homes.chunks == 60, "of one version no less than a slice is read"


async def test_concurrent_uploads_share_one_index_load_and_wait_a_limited_time(
    state: World, cluster: Cluster, nursery: trio.Nursery, mock_clock: Any
) -> None:
    session = state.login("ann")
    upload = state.begin(session, "large")["upload"]
    state.ok(c.Publish(session, upload, Manifest(65 * MIB, 1, b"i" * 32), state.placement, "", c.Attrs()))
    reads = []
    gate = trio.Event()

    async def read(index_id: bytes) -> bytes:
        reads.append(index_id)
        await gate.wait()
        return b"".join(ids_of(64 * MIB, 3)) + b"x" * 32

    homes = HomeIndex(lambda: state.machine.references, state.machine.path, read, load_limit_s=LOAD_LIMIT_S)
    await nursery.start(homes.run)
    async with trio.open_nursery() as both:
        for _ in range(2):
            both.start_soon(homes.refresh, uid(state, "ann"))
        while not reads:
            await trio.lowlevel.checkpoint()  # a thread is at work
        await trio.testing.wait_all_tasks_blocked()
        assert len(both.child_tasks) == 2
        mock_clock.jump(LOAD_LIMIT_S)
    assert reads == [b"i" * 32]
    assert not homes.refers(uid(state, "ann"), b"x" * 32)
    gate.set()
    await homes.refresh(uid(state, "ann"))
    assert homes.refers(uid(state, "ann"), b"x" * 32) and reads == [b"i" * 32]


async def test_manifests_are_read_in_pages_and_small_files_left_out(
    state: World, cluster: Cluster, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftmft.node.chunks.home_index.PAGE", 3)
    monkeypatch.setattr("raftmft.node.chunks.home_index.FEW_FILES", 2)
    session = state.login("ann")
    for seed in range(1, 9):
        state.put(session, f"file{seed}", LEAST_OFFERED + 2 * MIB, seed=seed)
        state.put(session, f"small{seed}", LEAST_OFFERED - 1, seed=100 + seed)
        state.put(session, f"empty{seed}", 0)
    homes = homes_of(state, nursery, cluster)
    await nursery.start(homes.run)
    ann = uid(state, "ann")
    await homes.refresh(ann)
    for seed in range(1, 9):
        assert all(homes.refers(ann, found) for found in ids_of(LEAST_OFFERED + 2 * MIB, seed))
        assert not homes.refers(ann, ids_of(LEAST_OFFERED - 1, 100 + seed)[0])
    assert len(homes._homes[ann].files) == 8 and homes.chunks == 24
    monkeypatch.delattr("raftmft.node.chunks.home_index.open_reader")  # one more file needs no reader
    state.put(session, "next", MIB, seed=9)
    await homes.refresh(ann)
    assert homes.refers(ann, ids_of(MIB, 9)[0])


async def test_a_hit_needs_confirmation_from_the_second_zone(cluster: Cluster) -> None:
    cluster.world.put(cluster.world.login("ann"), "file", MIB)
    (chunk_id,) = ids_of(MIB, 1)
    ann = await begun(cluster, "ann")
    for member, is_hit in (("a", False), ("b", False), ("c", True)):
        cluster.held[member].add(chunk_id)
        assert await cluster.hits.hit(ann, chunk_id, OWNERS, 2, {"c"}.difference) is is_hit
