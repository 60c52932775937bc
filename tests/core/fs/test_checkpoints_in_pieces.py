"""Only checkpoints have pieces, only from feature level 14, and they change few pages of the state."""

import os

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.core.fs.resumable_store import TOUCH_EVERY_MS
from raftmft.core.levels import RELEASE_0_4
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IN_PIECES, MAX_PIECES, Manifest
from raftmft.core.outcome import Code
from raftmft.raft.proposer import Numbers
from tests.support.core.machine_world import World, path
from tests.support.core.resumable_world import Resuming, key

pytestmark = pytest.mark.slow


def pieces(size, count=2):
    return Manifest(size, IN_PIECES, os.urandom(count * ID_SIZE))


@pytest.fixture
def w(tmp_path):
    world = Resuming(tmp_path / "state")
    yield world
    world.db.close()
    world.machine.close()


def test_level_13_refuses_pieces_with_its_original_error_message(tmp_path):
    w = World(tmp_path / "state")
    w.rise(RELEASE_0_4)
    w.user()
    command = c.Checkpoint(session := w.login(), w.begin(session, "a")["upload"], pieces(10), w.placement)
    assert w.apply(command).rejection.text == "depth must be 0, 1 or 2 and ids bytes, not 3"
    w.machine.close()


def test_pieces_must_match_the_size_and_are_never_published(w):
    upload = w.begin(w.ann, "f/a")["upload"]
    for wrong in (pieces(0), pieces(1), pieces(9, 0), pieces(99, MAX_PIECES + 1), pieces(CHUNK_SIZE)):
        assert w.refused(c.Checkpoint(w.ann, upload, wrong, w.placement)) == Code.INVALID
    w.ok(c.Checkpoint(w.ann, upload, pieces(99, MAX_PIECES), w.placement))
    assert w.refused(c.Publish(w.ann, upload, pieces(99), w.placement)) == Code.INVALID


def test_pieces_count_once_toward_the_quota(w):
    w.do("set folder f", quota_bytes=100)
    w.ok(c.ReserveSpace(w.ann, upload := w.begin(w.ann, "f/a")["upload"], 50))
    for size in (10, 30, 20):
        w.ok(c.Checkpoint(w.ann, upload, pieces(size), w.placement))
        assert (w.partial_bytes(), w.machine.namespace.quota_at(w.bob, path("f"))[0].largest_size()) == (size, 50)


def test_pieces_postpone_the_expiry(w):
    upload = w.create()
    w.now_ms += TOUCH_EVERY_MS
    w.ok(c.Checkpoint(w.ann, upload, pieces(10), w.placement))
    assert w.machine.resumable.find(w.ann, key("k")).expires_ms == w.now_ms + EXPIRE_AFTER_MS


@pytest.mark.parametrize("is_resumable", [False, True])
def test_a_checkpoint_writes_fewer_than_eight_pages(w, is_resumable):
    upload = w.create() if is_resumable else w.begin(w.ann, "f/a")["upload"]
    epoch = w.ok(c.MemberBoot("id-n2", b"again", "1.0", w.machine.settings.level))["epoch"]
    numbers = Numbers("id-n2", epoch)
    wal = f"{w.machine.path}-wal"
    before = os.path.getsize(wal)
    for count in range(1, 17):
        envelope = numbers.begin(c.Checkpoint(w.ann, upload, pieces(count, count), w.placement))
        assert w.apply(envelope.command, identity=envelope.id, acked_below=envelope.acked_below).ok
        numbers.end(envelope)
    assert 1 < (os.path.getsize(wal) - before) / 4096 / 16 < 8
