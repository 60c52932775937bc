"""Flipped bits in the small files of a member cost nothing: a copy takes their place. What was damaged is kept."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import trio

from raftmft.cluster.keyring import KeyRing
from raftmft.errors import ConfigError
from raftmft.node.host import damaged_files
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.members.spare import Other, SpareUpdater, read_spare, restore_identity_files, write_spare
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401
from tests.support.suite.host_keys import shared_rsa_key  # noqa: F401

pytestmark = pytest.mark.slow

OTHERS = (Other("f" * 64, "10.0.0.2", 7400),)
COPIED = ("seed.json", "keys/ca.crt", "keys/node.crt", "keys/node.key")


@pytest.fixture
def member(tmp_path: Path) -> DataDir:
    make_cluster("c", [FirstMember(tmp_path / "d", Settings(name="a", advertise="127.0.0.1"))])
    data_dir = DataDir(tmp_path / "d")
    assert write_spare(data_dir, OTHERS)
    return data_dir


def contents(data_dir: DataDir) -> dict[str, bytes]:
    return {name: (data_dir.path / name).read_bytes() for name in COPIED}


def flip(path: Path, at: int = 200, count: int = 20) -> None:
    data = bytearray(path.read_bytes())
    for place in range(at, at + count):
        data[place] ^= 0xFF
    path.write_bytes(data)


@pytest.mark.parametrize("name", COPIED)
def test_a_damaged_file_is_restored_from_its_spare_copy(member: DataDir, name: str) -> None:
    before = contents(member)
    for damage in (lambda path: flip(path), lambda path: path.write_bytes(b"")):
        damage(member.path / name)
        restore_identity_files(member)
        assert contents(member) == before
    if name != "seed.json":  # without a seed the directory is nobody's
        (member.path / name).unlink()
        restore_identity_files(member)
        assert contents(member) == before
    kept = list(member.damaged.iterdir()) if member.damaged.exists() else []
    assert bool(kept) == (name != "keys/node.key"), "private keys are not kept aside"


def test_a_bit_flip_that_leaves_the_seed_readable_is_repaired(member: DataDir) -> None:
    seed = member.read_seed()
    before = member.seed.read_bytes()
    flipped = format(int(seed.cluster_id[0], 16) ^ 1, "x") + seed.cluster_id[1:]
    member.seed.write_bytes(before.replace(seed.cluster_id.encode(), flipped.encode()))
    assert member.read_seed().cluster_id == flipped
    restore_identity_files(member)
    assert member.seed.read_bytes() == before


def test_a_rewritten_seed_or_one_in_a_newer_format_is_not_replaced(member: DataDir) -> None:
    cluster_id = member.read_seed().cluster_id.encode()
    member.seed.write_bytes(member.seed.read_bytes().replace(cluster_id, b"0123456789abcdef"))
    before = contents(member)
    restore_identity_files(member)
    assert contents(member) == before, "as raftmft recover leaves it"
    member.seed.write_bytes(member.seed.read_bytes().replace(b'"format": 2', b'"format": 3'))
    restore_identity_files(member)
    with pytest.raises(ConfigError, match="has format 3"):
        member.read_seed()


def test_a_damaged_cluster_key_is_cleared_if_peers_can_supply_it(member: DataDir) -> None:
    flip(member.cluster_key, 20)
    restore_identity_files(member)
    assert KeyRing.load(member.cluster_key).names() == []


def test_a_member_without_peers_keeps_its_damaged_cluster_key(member: DataDir) -> None:
    assert write_spare(member, ())
    flip(member.cluster_key, 20)
    before = member.cluster_key.read_bytes()
    restore_identity_files(member)
    assert member.cluster_key.read_bytes() == before


def test_a_damaged_spare_is_ignored_and_damaged_files_are_not_copied_to_it(member: DataDir) -> None:
    flip(member.spare)
    assert read_spare(member) is None
    restore_identity_files(member)
    flip(member.certificates.certificate)
    assert not write_spare(member, OTHERS) and read_spare(member) is None


def test_the_folder_of_damaged_files_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(damaged_files, "MAX_ASIDE_BYTES", 100)
    monkeypatch.setattr(damaged_files, "MAX_ASIDE_FILES", 5)
    folder = tmp_path / "damaged"
    for number in range(12):
        file = tmp_path / f"file{number}"
        file.write_bytes(bytes(30))
        set_aside(folder, file, tmp_path / "missing")
        assert not file.exists()
    left = sorted(os.listdir(folder))
    assert left == ["10.file9", "11.file10", "12.file11"]
    (tmp_path / "large").write_bytes(bytes(101))
    set_aside(folder, tmp_path / "large")
    assert (tmp_path / "large").exists() and sorted(os.listdir(folder)) == left


def test_the_spare_copy_includes_a_new_member_immediately(member: DataDir) -> None:
    others = []
    keeper = SpareUpdater(member, lambda: tuple(others), look_every_s=3600)

    async def copied() -> None:
        with trio.fail_after(GUARD_S):
            while read_spare(member).others != tuple(others):
                await trio.sleep(0.01)

    async def play() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keeper.run)
            await copied()
            others.extend(OTHERS)
            keeper.kick()
            await copied()
            nursery.cancel_scope.cancel()

    trio.run(play)
