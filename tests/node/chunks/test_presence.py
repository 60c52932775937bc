"""Content gets a new name by reference only if some member holds every chunk."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.features.backup.losses import LossCheck
from raftmft.node.chunks.presence import ContentLost, ContentUnreachable, Presence

IDS = [bytes([number]) * 32 for number in range(101)]
SMALL = Manifest(3 * CHUNK_SIZE, 0, b"".join(IDS[:3]))
LARGE = Manifest(100 * CHUNK_SIZE, 1, IDS[100])


@pytest.fixture
def members():
    """a is this member. Those in `hanging` never answer, and those in `dead` must not be asked."""
    members = SimpleNamespace(held={"a": set(IDS), "b": set(), "c": set()}, dead=set(), hanging=set(), asked=0)

    async def who_holds(ids, asked):
        members.asked += 1
        assert not members.dead & set(asked)
        await (trio.sleep_forever() if members.hanging & set(asked) else trio.lowlevel.checkpoint())
        return {member: [chunk_id in members.held[member] for chunk_id in ids] for member in asked}

    async def read_index(chunk_id):
        assert chunk_id == IDS[100], "data is never read"
        if members.is_index_damaged:
            members.held["a"].remove(chunk_id)
            raise RaftmftError("damaged")
        return b"".join(IDS[:100])

    members.is_index_damaged = False
    members.presence = Presence(
        lambda chunk_id: chunk_id in members.held["a"],
        lambda: {"b": "B", "c": "C"},
        lambda member: member not in members.dead,
        who_holds,
        read_index,
    )
    members.require = members.presence.require
    return members


@pytest.mark.parametrize("manifest", [Manifest(0), SMALL, LARGE])
async def test_no_peer_is_queried_for_local_content(members, manifest):
    await members.require(manifest, "x")
    assert members.asked == 0


@pytest.mark.parametrize(("manifest", "chunk"), [(SMALL, 2), (LARGE, 99), (LARGE, 100)])
async def test_lost_content_is_distinguished_from_unreachable_content(members, manifest, chunk):
    members.held["a"].remove(IDS[chunk])
    with pytest.raises(ContentLost, match=r"the content of x is lost.*file list --damaged"):
        await members.require(manifest, "x")
    members.held["c"] = {IDS[chunk]}
    members.dead = {"c"}
    with pytest.raises(ContentUnreachable, match="may be on C, which cannot be reached"):
        await members.require(manifest, "x")
    members.dead = set()
    members.hanging = {"b"}
    await members.require(manifest, "x")


async def test_content_is_lost_when_its_last_index_chunk_turns_out_to_be_damaged(members):
    members.is_index_damaged = True
    with pytest.raises(ContentLost):
        await members.require(LARGE, "x")


async def test_content_in_the_backup_of_a_restore_counts_and_is_not_lost_while_that_is_unreachable():
    listed = set(IDS[:3])

    async def in_backup(ids):
        if not listed:
            raise RaftmftError("/mnt/backups is not mounted")
        return listed.intersection(ids)

    require = Presence(lambda chunk_id: False, dict, bool, None, None, in_backup).require
    await require(SMALL, "x")
    listed.remove(IDS[0])
    with pytest.raises(ContentLost):
        await require(SMALL, "x")
    listed.clear()
    with pytest.raises(ContentUnreachable, match="not been restored from the backup yet; see"):
        await require(SMALL, "x")


async def test_a_backup_gives_up_on_chunks_only_if_every_member_has_denied_having_them(members):
    async def describe(ids):
        return dict.fromkeys(ids, "/ann/a (version)")

    confirm = LossCheck(members.presence, describe).confirm
    members.held["a"].difference_update(IDS[:2])
    assert await confirm(IDS[:2]) == ["/ann/a (version)"]
    assert await confirm(IDS[:3]) is None
    members.dead = {"c"}
    assert await confirm(IDS[:2]) is None
