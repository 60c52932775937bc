"""Opens and closes the state machine, and notifies the node's components of applied entries.

After a clean stop, the SQLite file is complete. After any other stop, the file returns to the checkpoint,
and the journal's later entries are applied again (raft/DESIGN.md).
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import trio

from raftmft.cluster.certificates import write_file
from raftmft.core.command import Command, Envelope
from raftmft.core.machine import database
from raftmft.core.machine.database import check_format
from raftmft.core.machine.state_machine import CommittedEntry, Machine, discard
from raftmft.core.manifest import Manifest
from raftmft.core.members.commands import FeatureRaise
from raftmft.core.outcome import Outcome
from raftmft.errors import CorruptFile, ProgramTooOld, PromisesLost
from raftmft.logs.lines import fields
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DAMAGED, STARTED, DataDir
from raftmft.node.host.heartbeat import HEARTBEAT
from raftmft.node.runtime.clean_stop import is_untouched, leave_stamp, matches_stamp
from raftmft.raft.checkpoint import StateCheckpoint
from raftmft.raft.journal import Journal
from raftmft.raft.snapshots import SnapshotFolder, SnapshotHeader
from raftmft.raft.state_file import roll_back
from raftmft.wire.commands import decode_outcome, encode_outcome

log = logging.getLogger(__name__)
Subscriber = Callable[[Sequence[CommittedEntry], Sequence[Outcome]], None]
FEATURES = "raftmft.features."


class ReplicatedState:
    """A Machine with subscribers, which are called after each batch is committed and must neither block nor raise.

    An exception in a callback stops the node, unless the callback belongs to a feature. Those only wake their tasks.
    """

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._subscribers: list[tuple[Subscriber, frozenset[type[Command]] | None, int]] = []
        self._on_installed: list[tuple[Callable[[], None], int]] = []
        self._lowest_level = 0
        self._feature_errors, self._unreported = trio.open_memory_channel[Exception](1)

    @property
    def applied(self) -> int:
        """The Raft index of the last applied entry."""
        return self.machine.applied

    def apply_batch(self, entries: Sequence[CommittedEntry]) -> list[Outcome]:
        """Applies committed entries in one transaction."""
        present = {type(entry.envelope.command) for entry in entries}
        level = self.machine.settings.level
        if FeatureRaise in present:  # Its migration takes longer the larger the state is, and a restart repeats it.
            with HEARTBEAT.from_event_loop(False):
                outcomes = self.machine.apply_batch(entries)
            self._report_skipped(above_level=level)
            level = self.machine.settings.level
        else:
            outcomes = self.machine.apply_batch(entries)
        all_entries, all_outcomes = entries, outcomes
        if self.machine.nested:
            all_entries, all_outcomes = self._with_nested(entries, outcomes)
            present = {type(entry.envelope.command) for entry in all_entries}
        for subscriber, kinds, lowest_level in self._subscribers:
            if level < lowest_level:
                continue
            try:
                if kinds is None:
                    subscriber(entries, outcomes)
                elif present <= kinds:
                    subscriber(all_entries, all_outcomes)
                elif present & kinds:
                    wanted = [at for at, entry in enumerate(all_entries) if type(entry.envelope.command) in kinds]
                    subscriber([all_entries[at] for at in wanted], [all_outcomes[at] for at in wanted])
            except Exception as error:
                self._callback_failed(subscriber, error)
        return outcomes

    def _with_nested(
        self, entries: Sequence[CommittedEntry], outcomes: Sequence[Outcome]
    ) -> tuple[list[CommittedEntry], list[Outcome]]:
        """Returns the batch with an entry for each nested command that took effect, after the one that contained it."""
        pairs = list(zip(entries, outcomes, strict=True))
        stamps_ms = {entry.index: entry.stamp_ms for entry, outcome in pairs if outcome.ok}
        for index, command, value in self.machine.nested:
            if index in stamps_ms:
                pairs.append((CommittedEntry(index, stamps_ms[index], Envelope(command)), Outcome(index, value)))
        pairs.sort(key=lambda pair: pair[0].index)
        return [entry for entry, _ in pairs], [outcome for _, outcome in pairs]

    def _callback_failed(self, callback: Callable[..., None], error: Exception) -> None:
        if not getattr(callback, "__module__", "").startswith(FEATURES):
            raise error
        with suppress(trio.WouldBlock):  # a callback may fail for every batch
            self._feature_errors.send_nowait(error)

    async def raise_feature_errors(self) -> None:
        """Raises the next exception of a feature's callback. As a task, it gets them logged and reported."""
        raise await self._unreported.receive()

    def stop_flushing(self) -> None:
        """See Machine.stop_flushing."""
        self.machine.stop_flushing()

    def check(self, path: str) -> None:
        """See Machine.check."""
        self.machine.check(path)

    def load(self, path: str) -> None:
        """See Machine.load. Afterwards, calls the callbacks that were registered with `on_installed`."""
        self.machine.load(path)
        self._report_skipped(above_level=-1)

    def _report_skipped(self, above_level: int) -> None:
        """Calls those callbacks of `on_installed` whose lowest level is above this one, and has been reached."""
        for installed, lowest_level in self._on_installed:
            if above_level < lowest_level <= self.machine.settings.level:
                try:
                    installed()
                except Exception as error:
                    self._callback_failed(installed, error)

    @contextmanager
    def from_level(self, level: int) -> Iterator[None]:
        """Withholds the states below a feature level from the callbacks that are registered within the block.

        To them, reaching the level looks like the installation of a snapshot.
        """
        self._lowest_level = level
        try:
            yield
        finally:
            self._lowest_level = 0

    def on_installed(self, installed: Callable[[], None]) -> None:
        """Registers a callback for when a snapshot replaces the state. Subscribers never see the skipped entries."""
        self._on_installed.append((installed, self._lowest_level))

    def manifests_since(self, after: int, limit: int) -> list[tuple[int, Manifest]]:
        """See ContentIndex.manifests_since."""
        return self.machine.browser.contents.manifests_since(after, limit)

    def subscribe(self, subscriber: Subscriber, kinds: Iterable[type[Command]] | None = None) -> None:
        """Registers a callback for the batches that are applied from now on. Callbacks run in the order of subscribing.

        With `kinds`, it gets only the entries with these types of command, whatever their outcomes, and is not called
        for a batch that has none. Nested commands (`Machine.nested`) count as entries, so ConfigSet covers all changes
        of options, and PlanStep is needed only to follow the plan itself. Without `kinds`, it gets the log's entries
        after every batch on every node, so it must be cheap.
        """
        self._subscribers.append((subscriber, None if kinds is None else frozenset(kinds), self._lowest_level))


def open_state(data_dir: DataDir) -> ReplicatedState:
    """Opens the state that `prepare_state` has left. The caller brings it up to date from the journal."""
    data_dir.take_clean_mark()
    state = ReplicatedState(Machine(str(data_dir.state), encode_outcome=encode_outcome, decode_outcome=decode_outcome))
    if not data_dir.started_mark.exists():
        write_file(data_dir.started_mark, STARTED)  # From now on, a missing journal means that it was lost.
    return state


def prepare_state(
    data_dir: DataDir, journal: Journal, snapshots: SnapshotFolder, *, verifies_all: bool = False
) -> StateCheckpoint:
    """Makes the state file and its checkpoint equal. It can be interrupted at any point.

    The source is the state of a clean stop, the checkpoint, a snapshot file or an empty state, in this order. Raises
    PromisesLost if the journal continues none of them. Raises CorruptFile or ConfigError if a file is from another
    version, and ProgramTooOld if the feature level is too high. `verifies_all` reads every block of the state.
    """
    path = str(data_dir.state)
    set_aside(data_dir.damaged, *map(Path, snapshots.unread))
    for leftover in ("incoming", "copy", "old"):  # the last is from earlier releases
        Path(f"{path}.{leftover}").unlink(missing_ok=True)
    checkpoint = StateCheckpoint(data_dir.checkpoint)
    if verifies_all:
        checkpoint.forget_changes()
    was_clean = data_dir.was_clean() and data_dir.state.exists()
    is_stamped = was_clean and data_dir.is_stamped()
    is_saved = is_stamped and not verifies_all and is_untouched(data_dir, checkpoint)
    if is_saved or (is_stamped and matches_stamp(data_dir)):
        database.discard_side_files(path)  # the stop has flushed the WAL, so anything new in it is another program's
        check_format(path)
    elif was_clean and not is_stamped and data_dir.state_is_whole():
        check_format(path)
        checkpoint.load()
        if os.path.exists(path + "-wal"):
            database.settle(path)
            data_dir.leave_clean_mark()
    elif (restored := _restore_checkpoint(data_dir, journal)) is not None:
        check_format(path)
        return restored
    elif not _restore_newest(path, journal, snapshots):
        if journal.base_index > 0:
            raise PromisesLost(
                f"{journal.path} begins after entry {journal.base_index}, but the state's checkpoint is "
                "lost or damaged, and no intact snapshot covers the gap"
            )
        discard(path)
        database.open_state(path).close()
    checkpoint.forget_changes()
    if not is_saved:
        database.settle(path)
        checkpoint.copy_from(data_dir.state)
    if checkpoint.incoming().load():  # a stop has interrupted the end of an installation
        checkpoint.incoming().delete()
    return checkpoint


def _restore_checkpoint(data_dir: DataDir, journal: Journal) -> StateCheckpoint | None:
    path = data_dir.state
    if not path.exists():
        if data_dir.started_mark.exists():  # A new or restored member starts without the file.
            log.warning("%s is missing; rebuilding the state from the journal", path)
    elif data_dir.was_clean():
        log.error(
            "%s is damaged; rebuilding the state from the journal. The damaged file is kept in %s unless it "
            "is too large",
            path,
            set_aside(data_dir.damaged, path),
            extra=fields(file=path),
        )
    else:
        log.warning("the last stop was not clean; rebuilding the state from the journal")
    data_dir.take_clean_mark()
    checkpoint = roll_back(path, data_dir.checkpoint, journal.base_index)
    if checkpoint is not None:
        log.info(
            "restored the state from the checkpoint at index %d", checkpoint.index, extra=fields(index=checkpoint.index)
        )
    return checkpoint


def _restore_newest(path: str, journal: Journal, snapshots: SnapshotFolder) -> bool:
    """Replaces the state file with the newest valid snapshot that the journal continues. Returns whether there is one.

    Newer snapshots that are damaged are removed, so that they are not offered to other members. If no snapshot is
    valid, all of them are kept.
    """
    damaged: list[SnapshotHeader] = []
    for snapshot in reversed(snapshots.held):
        if snapshot.index < journal.base_index:
            break
        try:
            snapshots.restore(snapshot, path + ".new")
            check_format(path + ".new")
            discard(path)
            os.rename(path + ".new", path)
        except ProgramTooOld:
            os.unlink(path + ".new")
            raise
        except CorruptFile as damage:
            log.error("a snapshot cannot be used; trying the previous one: %s", damage)
            damaged.append(snapshot)
        else:
            log.info(
                "restored the state from the snapshot at index %d", snapshot.index, extra=fields(index=snapshot.index)
            )
            for other in damaged:
                set_aside(Path(path).parents[1] / DAMAGED, Path(snapshots.name(other)))
                snapshots.drop(other)
            return True
    return False


def close_state(
    state: ReplicatedState, data_dir: DataDir, saved: StateCheckpoint | None = None, *, journal_is_whole: bool = True
) -> None:
    """Closes the state and marks the stop as clean, so that the next start need not replay the journal.

    `saved` is the result of `Checkpointer.finish`. Without it, the whole file is hashed.

    If the journal's last write failed, no marker is written, and the next start treats this stop as a crash.
    """
    state.machine.close()
    if journal_is_whole:
        if saved is None:
            data_dir.leave_clean_mark()
        else:
            leave_stamp(data_dir, saved)
