"""Both sides of a damaged member's rejoin: which members are accepted, by whom, and under which conditions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from raftmft.cluster import certificates as certs
from raftmft.cluster.keyring import FIRST, KeyRing
from raftmft.core import commands as c
from raftmft.core.members.rejoin import NOT_LISTED
from raftmft.errors import ConfigError, MemberRemoved, PromisesLost, RaftmftError
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.node.host.settings import Settings
from raftmft.node.members.spare import Other
from raftmft.server.offline.rejoin import RejoinRecord, read_record, rejoin_cluster, write_record
from raftmft.wire import joining
from tests.support.node.renewal_world import CLUSTER, KEY, World, now_ms
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401

pytestmark = pytest.mark.slow

DAMAGE = PromisesLost("the journal is damaged")
SETTINGS = Settings("b", "127.0.0.1")


class Returning(World):
    """The world of renewals, where `b` has a data directory with a damaged log, and all know the second level."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, timedelta(days=1))
        self.data_dir = DataDir(folder / "b-data")
        with self.data_dir.made():
            certs.write_member_files(self.data_dir.certificates, self.authority.certificate, self.issued["b"])
            KeyRing.make(self.data_dir.cluster_key, KEY, FIRST)
        (self.data_dir.path / "raft" / "journal.00000001").write_bytes(b"damaged")
        (self.data_dir.chunks / "kept.seg").write_bytes(b"content")

    async def begin(self, port: int) -> RejoinRecord:
        await self.make()
        for member in "ab":
            await self.epoch.value(c.MemberBoot(member, b"n", "1", 2))
        await self.epoch.value(c.FeatureRaise(2))
        specs = tuple(
            c.MemberSpec(name, name, "127.0.0.1", port, 1, 1, issued.fingerprint)
            for name, issued in self.issued.items()
        )
        self.data_dir.write_seed(Seed("files", CLUSTER, "b", specs, 3, "ssh-ed25519 AAAA", "00", "00"))
        ticket = write_record(self.data_dir, DAMAGE)
        assert ticket is not None and ticket == read_record(self.data_dir)
        return ticket

    def ids(self) -> set[str]:
        return {member.id for member in self.state.machine.members.list()}


@asynccontextmanager
async def returning(tmp_path: Path) -> AsyncIterator[tuple[Returning, RejoinRecord]]:
    world = Returning(tmp_path)
    async with world.door() as address:
        with trio.fail_after(GUARD_S):
            yield world, await world.begin(int(address.rpartition(":")[2]))


async def test_a_damaged_member_rejoins_with_a_new_identity_and_keeps_its_content(tmp_path: Path) -> None:
    async with returning(tmp_path) as (world, ticket):
        await rejoin_cluster(world.data_dir, SETTINGS, ticket)
        data_dir = world.data_dir
        seed = data_dir.read_seed()
        assert world.ids() == {"a", seed.me} and seed.me.startswith("b~") and not seed.founder
        pair = certs.load_member(data_dir.certificates)
        assert world.state.machine.certificates.listed()[pair.fingerprint] == seed.me
        assert KeyRing.load(data_dir.cluster_key).present(FIRST) == KEY and read_record(data_dir) is None
        assert (data_dir.chunks / "kept.seg").read_bytes() == b"content"
        assert [file.read_bytes() for file in data_dir.damaged.iterdir()] == [b"damaged"]
        assert not list(data_dir.journal.parent.iterdir())


async def test_repeating_a_rejoin_gives_the_same_identity(tmp_path: Path) -> None:
    async with returning(tmp_path) as (world, ticket):
        await rejoin_cluster(world.data_dir, SETTINGS, ticket)
        first = world.data_dir.read_seed().me
        await rejoin_cluster(world.data_dir, SETTINGS, ticket)
        assert world.data_dir.read_seed().me == first and world.ids() == {"a", first}


async def test_a_used_rejoin_record_that_reappears_after_a_power_cut_is_discarded(tmp_path: Path) -> None:
    async with returning(tmp_path) as (world, ticket):
        whole = world.data_dir.rejoin_record.read_bytes()
        await rejoin_cluster(world.data_dir, SETTINGS, ticket)
        world.data_dir.rejoin_record.write_bytes(whole)
        assert read_record(world.data_dir) is None and not world.data_dir.rejoin_record.exists()


@pytest.mark.parametrize("how", ["removed", "revoked"])
async def test_a_removed_or_revoked_member_cannot_rejoin(tmp_path: Path, how: str) -> None:
    async with returning(tmp_path) as (world, ticket):
        old = world.issued["b"].fingerprint
        await world.epoch.value(c.CertRevoke(old) if how == "revoked" else c.MemberRemove("b"))
        before = world.ids()
        with pytest.raises(MemberRemoved, match="raftmft join --replace"):
            await rejoin_cluster(world.data_dir, SETTINGS, ticket)
        assert world.ids() == before and (world.data_dir.path / "raft" / "journal.00000001").exists()


async def test_a_node_rejoins_only_through_an_authenticated_member(tmp_path: Path) -> None:
    async with returning(tmp_path) as (world, ticket):
        KeyRing.make_empty(world.data_dir.cluster_key)
        stranger = replace(ticket, others=(Other("f" * 64, "127.0.0.1", ticket.others[0].port),))
        with trio.move_on_after(1.0):
            await rejoin_cluster(world.data_dir, SETTINGS, stranger)
        assert world.ids() == {"a", "b"}
        KeyRing.make(world.data_dir.cluster_key, KEY, FIRST)  # it proves itself by the cluster key
        await rejoin_cluster(world.data_dir, SETTINGS, stranger)
        assert "b" not in world.ids()


def test_a_member_without_peers_writes_no_rejoin_record(tmp_path: Path) -> None:
    world = Returning(tmp_path)
    spec = c.MemberSpec("b", "b", "127.0.0.1", 1, 1, 1, world.issued["b"].fingerprint)
    world.data_dir.write_seed(Seed("files", CLUSTER, "b", (spec,), 3, "ssh-ed25519 AAAA", "00", "00"))
    assert write_record(world.data_dir, DAMAGE) is None and read_record(world.data_dir) is None


Change = Callable[[World, joining.ReturnRequest, bytes, bytes], joining.ReturnRequest]


def signed(request: joining.ReturnRequest, old: bytes, new: bytes) -> joining.ReturnRequest:
    said = joining.return_statement(CLUSTER, request)
    return replace(request, signature=certs.sign(old, said), proof=certs.sign(new, said))


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda world, r, old, new: signed(replace(r, asked="f" * 64), old, new), "addressed to another member"),
        (lambda world, r, old, new: signed(r, certs.make_key(), new), "not signed by the key of a certificate"),
        (lambda world, r, old, new: signed(r, old, certs.make_key()), "not signed by the new key"),
        (lambda world, r, old, new: replace(signed(r, old, new), host="10.9.9.9"), "not signed by the key of"),
        (lambda world, r, old, new: signed(replace(r, member="a"), old, new), NOT_LISTED),
        (lambda world, r, old, new: signed(replace(r, clock_ms=5), old, new), "clock differs"),
    ],
    ids=["passed on", "another key", "not its new key", "changed on the way", "another member", "old"],
)
async def test_an_invalid_rejoin_request_is_refused(tmp_path: Path, change: Change, why: str) -> None:
    world = Returning(tmp_path)
    await world.begin(1)
    admitting = world.admitting()
    old, new = world.issued["b"], certs.make_key()
    request = joining.ReturnRequest(
        "b",
        old.certificate,
        certs.public_key_of(new),
        world.issued["a"].fingerprint,
        "127.0.0.1",
        1,
        2,
        3,
        now_ms(),
        "1",
        2,
    )
    asked = change(world, request, old.key, new)
    with pytest.raises((RaftmftError, ConfigError), match=why):
        await admitting.take_back({name: getattr(asked, name) for name in asked.__dataclass_fields__}, AsyncMock())
    assert world.ids() == {"a", "b"}
    good = signed(request, old.key, new)
    await admitting.take_back({name: getattr(good, name) for name in good.__dataclass_fields__}, AsyncMock())
    assert "b" not in world.ids()
