"""What a worker concludes from the board that its node writes."""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.manifest import Manifest
from raftmft.files.board import BoardReader
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.board import MAX_UPLOADS, Board
from raftmft.raft.leases import boot_time_s
from raftmft.wire.worker.board import RECORD_BYTES

DIRECTORY = 10
FILE = 11
OTHER = 12


def put(name: bytes, file: int = 0) -> c.PutFile:
    return c.PutFile(
        1, c.UploadTarget(DIRECTORY, name, file, 0, 0o644, "", None), Manifest(0, 0, b""), b"", "", c.Attrs()
    )


@pytest.fixture
def state() -> ReplicatedState:
    return ReplicatedState(Mock(settings=Mock(level=CURRENT.newest)))


@pytest.fixture
def board(state: ReplicatedState) -> Iterator[Board]:
    board = Board(state, lambda: True)
    yield board
    board.close()


@pytest.fixture
def reader(board: Board) -> BoardReader:
    return BoardReader(board.descriptor)


def test_reads_are_allowed_only_while_the_lease_runs(board: Board, reader: BoardReader) -> None:
    assert reader.look() is None
    board.show(math.inf, 5)
    assert reader.look().is_all_applied
    board.show(boot_time_s(), 5)
    assert reader.look() is None


def test_a_closed_board_allows_no_reads(state: ReplicatedState) -> None:
    board = Board(state, lambda: True)
    reader = BoardReader(board.descriptor)
    board.show(math.inf, 5)
    board.close()
    assert reader.look() is None


def test_an_unapplied_record_of_a_read_blocks_nothing(board: Board, reader: BoardReader) -> None:
    board.note(6, c.OpenRead(1, (b"a",)))
    board.show(math.inf, 5)
    record = reader.look()
    assert not record.uploads and not record.is_all_applied


def test_an_unapplied_upload_blocks_its_name_its_file_and_its_directory(board: Board, reader: BoardReader) -> None:
    board.note(6, put(b"new"))
    board.note(7, put(b"old", FILE))
    board.show(math.inf, 5)
    record = reader.look()
    assert record.may_change(b"new", 0, 0) and record.may_change(b"renamed", FILE, 1)
    assert record.may_change(b"directory", DIRECTORY, 1)
    assert record.may_change(b"linked", OTHER, 2), "the new name may have become a hard link to this file"
    assert not record.may_change(b"other", OTHER, 1) and not record.may_change(b"missing", 0, 0)
    board.show(math.inf, 6)
    assert not reader.look().may_change(b"new", 0, 0) and reader.look().may_change(b"old", 0, 0)
    board.show(math.inf, 7)
    assert not reader.look().uploads


@pytest.mark.parametrize("commands", [[c.Remove(1, (b"a",))], [c.UserAdd("ann")], [put(b"a")] * (MAX_UPLOADS + 1)])
def test_other_commands_block_all_reads_until_they_are_applied(
    board: Board, reader: BoardReader, commands: list[c.Command]
) -> None:
    for index, command in enumerate(commands, 1):
        board.note(index, command)
    board.show(math.inf, len(commands) - 1)
    assert reader.look() is None
    board.show(math.inf, len(commands))
    assert reader.look() is not None


def test_configuration_changes_and_snapshots_invalidate_earlier_reads_of_the_board(
    state: ReplicatedState, board: Board, reader: BoardReader
) -> None:
    board.show(math.inf, 5)
    first = reader.look()
    board.note(6, c.Remove(1, (b"a",)))
    board.show(math.inf, 5)
    assert reader.confirms(first)
    board.note(7, c.UserAdd("ann"))
    board.show(math.inf, 5)
    assert not reader.confirms(first)
    board.show(math.inf, 7)
    second = reader.look()
    board.clear()
    assert not reader.confirms(second)
    state.load("snapshot")
    board.show(math.inf, 100)
    assert reader.look().file_generation != second.file_generation == first.file_generation


def test_a_torn_record_is_discarded(board: Board, reader: BoardReader) -> None:
    board.show(1e9, 5)
    old = os.pread(board.descriptor, RECORD_BYTES, 0)
    board.note(6, put(b"a"))
    board.show(2e9, 5)
    new = os.pread(board.descriptor, RECORD_BYTES, 0)
    for torn in {new[:cut] + old[cut:] for cut in range(RECORD_BYTES)} - {old, new}:
        os.pwrite(board.descriptor, torn, 0)
        assert reader.look() is None


def test_only_changes_of_options_can_turn_leases_on(board: Board) -> None:
    assert board.may_enable(c.ConfigSet("reads.mode", "leased"))
    assert not board.may_enable(c.ConfigSet("replicas", "3")) and not board.may_enable(put(b"a"))
