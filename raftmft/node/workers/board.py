"""Writes the board, from which workers learn whether they may answer a read themselves (wire/worker/board.py).

The board is the node's LeaseHost: raft/leases.py reports the lease and the unapplied entries, and this module decides
which answers an entry may change. An entry of a kind that is not listed here may change all of them.
"""

from __future__ import annotations

import mmap
import os
from collections import deque
from collections.abc import Callable

from raftmft.core import commands as c
from raftmft.core.options import READS_KEY
from raftmft.memory_file import create_memory_file
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire.worker import board
from raftmft.wire.worker.board import RECORD_BYTES, BoardRecord

MAX_UPLOADS = 256
"""The limit for unapplied uploads that are tracked one by one. Any further one blocks all reads until it is applied."""
_CHANGE_NO_ANSWER = frozenset({c.NoOp, c.OpenRead, c.ReadReport, c.RecordReads})


class Board:
    """The node's side of the board. Workers inherit `descriptor`. `is_serving` returns whether they may use a lease."""

    def __init__(self, state: ReplicatedState, is_serving: Callable[[], bool]) -> None:
        self._state = state
        self.is_serving = is_serving
        self.descriptor = create_memory_file("board")
        os.ftruncate(self.descriptor, RECORD_BYTES)
        self._page = mmap.mmap(self.descriptor, RECORD_BYTES)
        self._file_generation = self._configuration_generation = 0
        self._noted = 0
        self._blocking = 0  # the index of the last entry that may change any answer
        self._uploads: deque[tuple[int, int]] = deque()  # the index of each unapplied upload, and its bits
        self.clear()
        state.on_installed(self._installed)

    def is_enabled(self) -> bool:
        """See LeaseHost."""
        return self._state.machine.options.reads_are_leased

    def may_enable(self, command: c.Command) -> bool:
        """See LeaseHost."""
        if type(command) is c.ConfigSet:
            return command.key == READS_KEY
        return type(command) in (c.Arrange, c.PlanStart, c.PlanStartStaged, c.PlanStep)

    def note(self, index: int, command: c.Command) -> None:
        """See LeaseHost."""
        self._noted = index
        if type(command) in _CHANGE_NO_ANSWER:
            return
        if type(command) is c.PutFile and len(self._uploads) < MAX_UPLOADS:
            target = command.target
            bits = board.name_bit(target.name) | board.inode_bit(target.parent)
            self._uploads.append((index, bits | board.inode_bit(target.file) if target.file else bits))
            return
        self._blocking = index
        if type(command) not in c.FILE_COMMANDS:
            self._configuration_generation += 1

    def show(self, expires_s: float, applied: int) -> None:
        """See LeaseHost."""
        while self._uploads and self._uploads[0][0] <= applied:
            self._uploads.popleft()
        uploads = 0
        for _, bits in self._uploads:
            uploads |= bits
        self._page[:] = board.encode(
            BoardRecord(
                expires_s if applied >= self._blocking else 0.0,
                self._file_generation,
                self._configuration_generation,
                applied,
                applied >= self._noted,
                uploads,
            )
        )

    def clear(self) -> None:
        """See LeaseHost."""
        self._configuration_generation += 1  # the following entries are applied without being noted
        self._noted = self._blocking = 0
        self._uploads.clear()
        self.show(0.0, 0)

    def close(self) -> None:
        """Leaves the board invalid for the workers that still map it. Call it after the replica is closed."""
        self.clear()
        self._page.close()
        os.close(self.descriptor)

    def _installed(self) -> None:
        self._file_generation += 1
        self.clear()
