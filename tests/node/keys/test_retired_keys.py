"""A replaced cluster key stays on the disk exactly as long as the checkpoint needs it."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftmft.cluster.keyring import FIRST, KeyRing, name_of
from raftmft.core.commands import KeyRotate
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.retired import RetiredKeys, read_retired

K1, K2, K3 = (bytes([number]) * 32 for number in range(3))


class Member:
    def __init__(self, folder):
        self.path = folder / "retired.key"
        self.ring = KeyRing.make(folder / "cluster.key", K1)
        self.settings = SimpleNamespace(key=FIRST, cluster_id="")
        self.save = AsyncMock()
        self.start()

    def start(self):
        self.retired = RetiredKeys(self.path, lambda: self.settings.key, self.save)
        self.keys = ClusterKeys(
            self.ring,
            self.retired,
            Mock(),
            Mock(machine=self),
            Mock(connected=list),
            (),
            leads=bool,
            voters=list,
            execute=None,
        )

    def rotate(self, key):
        base = self.settings.key
        self.settings.key = name_of(key)
        self.ring.fetched(name_of(key), key)
        command = Mock(KeyRotate, base=base, key=name_of(key))
        self.keys._applied([Mock(envelope=Mock(command=command))], [Mock(rejection=None)])

    async def kept_after(self, seconds):
        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.keys.run)
                await self.retired.run()
        return [entry.key for entry in read_retired(self.path)]


@pytest.fixture
def member(tmp_path):
    return Member(tmp_path)


async def test_a_retired_key_is_kept_through_a_full_disk_and_a_crash(member, caplog, autojump_clock):
    member.save.side_effect = OSError("full")
    member.rotate(K2)
    assert await member.kept_after(40) == [K1] and FIRST not in member.ring
    member.settings.key = FIRST
    member.save.side_effect = None
    member.start()
    assert await member.kept_after(20) == [K1] and "lacks" not in caplog.text
    member.rotate(K2)
    assert await member.kept_after(1) == []


async def test_a_key_rotation_during_a_checkpoint_needs_another_checkpoint(member, autojump_clock):
    def change():
        member.rotate(K3)
        member.save.side_effect = trio.sleep_forever

    member.save.side_effect = change
    member.rotate(K2)
    assert await member.kept_after(1) == [K1, K2]


async def test_only_a_lasting_lack_of_the_key_is_logged(member, caplog, autojump_clock):
    member.settings.key = name_of(K2)
    for is_logged in (False, True):
        await member.kept_after(8)
        assert ("lacks the cluster key" in caplog.text) == is_logged
