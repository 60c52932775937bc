"""The state machine as the node sees it: `apply` goes to the machine, and what was applied is told to those who asked.

Also: opening it. The SQLite file is written without fsync (core/machine/database.py), so after any stop that was not
clean it is thrown away and made again from the journal.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Sequence
from pathlib import Path

from raftmft.cluster.certificates import write_file
from raftmft.core.machine.database import check_format
from raftmft.core.machine.state_machine import Entry, Machine, discard
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Outcome
from raftmft.errors import CorruptFile, ProgramTooOld, PromisesLost
from raftmft.logs.lines import fields
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DAMAGED, STARTED, DataDir
from raftmft.raft.journal import Journal
from raftmft.raft.snapshots import Snapshot, SnapshotFolder
from raftmft.wire.commands import decode_outcome, encode_outcome

log = logging.getLogger(__name__)
Subscriber = Callable[[Sequence[Entry], Sequence[Outcome]], None]


class ReplicatedState:
    """A Machine with subscribers, who are called after the batch's commit and must neither block nor raise."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._subscribers: list[Subscriber] = []
        self._on_installed: list[Callable[[], None]] = []

    @property
    def applied(self) -> int:
        """The Raft index of the last applied entry."""
        return self.machine.applied

    def apply_batch(self, entries: Sequence[Entry]) -> list[Outcome]:
        """Applies committed entries in one transaction."""
        outcomes = self.machine.apply_batch(entries)
        for subscriber in self._subscribers:
            subscriber(entries, outcomes)
        return outcomes

    def copy_to(self, path: str) -> int:
        """See Machine.copy_to."""
        return self.machine.copy_to(path)

    def check(self, path: str) -> None:
        """See Machine.check."""
        self.machine.check(path)

    def load(self, path: str) -> None:
        """See Machine.load; then tells those who asked."""
        self.machine.load(path)
        for installed in self._on_installed:
            installed()

    def on_installed(self, installed: Callable[[], None]) -> None:
        """Has `installed` called when a snapshot took the state's place: what was applied meanwhile is never told."""
        self._on_installed.append(installed)

    def manifests_since(self, after: int, limit: int) -> list[tuple[int, Manifest]]:
        """See ContentIndex.manifests_since."""
        return self.machine.browser.contents.manifests_since(after, limit)

    def subscribe(self, subscriber: Subscriber) -> None:
        """Has `subscriber` called with every batch that is applied from now on."""
        self._subscribers.append(subscriber)


def open_journal(data_dir: DataDir) -> Journal:
    """This member's journal. PromisesLost if there was one and it is lost or damaged; CorruptFile, ConfigError if
    another version wrote it, or the mark of the last stop.
    """
    began = data_dir.started_mark.exists() or data_dir.state.exists()
    if began and not Journal.exists(str(data_dir.journal)):
        raise PromisesLost(f"{data_dir.journal} is lost, and a member must not vote without its Raft log")
    return Journal(str(data_dir.journal), was_closed=data_dir.was_clean())


def open_state(data_dir: DataDir, journal: Journal, snapshots: SnapshotFolder) -> ReplicatedState:
    """The state as of the last clean stop, or else that of the newest sound snapshot, which the journal will bring up
    to date; an empty one if there is none. CorruptFile, ConfigError: the state, its mark or a snapshot is of another
    version; ProgramTooOld: it is at a feature level that this program does not know. All are left as they were.
    """
    path = str(data_dir.state)
    set_aside(data_dir.damaged, *map(Path, snapshots.unread))
    whole = not data_dir.state.exists() or not data_dir.was_clean() or data_dir.state_is_whole()
    if data_dir.clean_mark.exists() and data_dir.state.exists() and whole:
        check_format(path)  # before the mark is used up: without it the file would be discarded at the next start
    if not data_dir.take_clean_mark() or not data_dir.state.exists() or not whole:
        if not whole:
            log.error("%s is damaged; rebuilding the state from the journal. The damaged file is kept in %s unless it "
                      "is too large", path, set_aside(data_dir.damaged, data_dir.state), extra=fields(file=path))
        elif data_dir.state.exists():
            log.warning("the last stop was not clean; rebuilding the state from the journal")
        elif snapshots.held:
            log.warning("%s is missing; rebuilding the state from the journal", path)
        discard(path)
        restore_newest(path, journal, snapshots)
    state = ReplicatedState(Machine(path, encode_outcome=encode_outcome, decode_outcome=decode_outcome))
    if not data_dir.started_mark.exists():
        write_file(data_dir.started_mark, STARTED)  # the journal is there; from now on it must not be missing
    return state


def restore_newest(path: str, journal: Journal, snapshots: SnapshotFolder) -> None:
    """The state at `path` begins with the newest sound snapshot from which the journal goes on; without one there is no
    file. Damaged ones before which a sound one was found are removed, so that they are offered to nobody; where none
    is sound all are left as they were.
    """
    damaged: list[Snapshot] = []
    for snapshot in reversed(snapshots.held):
        if snapshot.index < journal.base_index:
            break
        try:
            snapshots.restore(snapshot, path + ".new")
            check_format(path + ".new")
            os.rename(path + ".new", path)
        except ProgramTooOld:
            os.unlink(path + ".new")
            raise
        except CorruptFile as damage:
            log.error("a snapshot cannot be used; trying the previous one: %s", damage)
            damaged.append(snapshot)
        else:
            log.info("restored the state from the snapshot at index %d", snapshot.index,
                     extra=fields(index=snapshot.index))
            for other in damaged:
                set_aside(Path(path).parents[1] / DAMAGED, Path(snapshots.name(other)))
                snapshots.drop(other)
            return


def close_state(state: ReplicatedState, data_dir: DataDir, *, journal_is_whole: bool = True) -> None:
    """Closes the state cleanly, so that the next start need not replay. If the journal's last write failed the next
    start must take this stop for a crash.
    """
    state.machine.close()
    if journal_is_whole:
        data_dir.leave_clean_mark()
