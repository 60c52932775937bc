"""At start: a state or snapshot of a level that this program does not know is refused, and left as it is."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.errors import ProgramTooOld
from raftmft.node.host.datadir import DataDir
from raftmft.node.runtime.state import close_state, open_state, prepare_state
from raftmft.raft.configuration import Configuration
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.wire.commands import decode_outcome, encode_outcome
from tests.support.core.machine_world import BOOTSTRAP, MEMBERS, World
from tests.support.database_images import copy_state
from tests.support.next_level import NEXT, NextMachine

pytestmark = pytest.mark.slow

LINE = f"the cluster is at feature level {NEXT} and this program knows level {NEXT - 1} only"
JOURNAL = SimpleNamespace(base_index=0)


def made(tmp_path: Path) -> tuple[DataDir, SnapshotFolder]:
    """A directory whose member was at the next level: a state stopped cleanly, and two snapshots of it."""
    data_dir = DataDir(tmp_path / "d")
    for folder in (data_dir.state.parent, data_dir.snapshots.parent):
        folder.mkdir(parents=True)
    world = World(data_dir.state, bootstrap=False)
    world.machine.close()
    world.machine = NextMachine(str(data_dir.state), encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    for command in (BOOTSTRAP, *(c.MemberBoot(m.id, b"n", "99", NEXT) for m in MEMBERS), c.FeatureRaise(NEXT)):
        world.ok(command)
    snapshots = SnapshotFolder(str(data_dir.snapshots))
    for _ in range(2):
        world.user(f"u{world.index}")
        index = copy_state(world.machine.path, str(tmp_path / "copy"))
        snapshots.adopt(snapshots.make(str(tmp_path / "copy"), index, 1, Configuration(("a",)).encode()))
    world.machine.close()
    data_dir.leave_clean_mark()
    return data_dir, snapshots


def files(data_dir: DataDir) -> dict[str, bytes]:
    return {str(path): path.read_bytes() for path in data_dir.path.rglob("*") if path.is_file()}


def test_a_state_of_a_newer_feature_level_is_refused_and_unchanged(tmp_path: Path) -> None:
    data_dir, snapshots = made(tmp_path)
    before = files(data_dir)
    with pytest.raises(ProgramTooOld, match=LINE):
        prepare_state(data_dir, JOURNAL, snapshots)  # type: ignore[arg-type]
    assert files(data_dir) == before, "not even the mark of the clean stop is used up"


def test_a_snapshot_of_a_newer_feature_level_is_refused_and_unchanged(tmp_path: Path) -> None:
    data_dir, snapshots = made(tmp_path)
    data_dir.clean_mark.unlink()
    before = files(data_dir)
    for _ in range(2):
        with pytest.raises(ProgramTooOld, match=LINE):
            prepare_state(data_dir, JOURNAL, snapshots)  # type: ignore[arg-type]
        assert files(data_dir) == before


def test_a_state_with_flipped_bits_is_rebuilt_from_the_snapshot(tmp_path: Path) -> None:
    """SQLite would not notice them, and this member would tell other things than the rest."""
    data_dir = DataDir(tmp_path / "d")
    for folder in (data_dir.state.parent, data_dir.snapshots.parent):
        folder.mkdir(parents=True)
    snapshots = SnapshotFolder(str(data_dir.snapshots))
    world = World(data_dir.state)
    world.user("ann")
    index = copy_state(world.machine.path, str(tmp_path / "copy"))
    snapshots.adopt(snapshots.make(str(tmp_path / "copy"), index, 1, Configuration(("a",)).encode()))
    world.machine.close()
    data_dir.leave_clean_mark()
    whole = data_dir.state.read_bytes()
    assert whole.count(b"ann") >= 1
    data_dir.state.write_bytes(whole.replace(b"ann", b"anm"))
    prepare_state(data_dir, JOURNAL, snapshots)  # type: ignore[arg-type]
    state = open_state(data_dir)
    assert [user.name for user in state.machine.users.list()] == ["ann"]
    assert len(list(data_dir.damaged.iterdir())) == 1
    close_state(state, data_dir)
    prepare_state(data_dir, JOURNAL, snapshots)  # type: ignore[arg-type]
    state = open_state(data_dir)
    assert len(list(data_dir.damaged.iterdir())) == 1, "nothing is wrong with this one"
    close_state(state, data_dir, journal_is_whole=False)
    assert not data_dir.clean_mark.exists()
