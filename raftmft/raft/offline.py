"""Reads the log of a stopped member and makes it the only voter. Used by `raftmft recover` and `restore`.

The new configuration, the command that re-creates the cluster, and their term are written in one journal batch, so a
crash leaves all of them or none. At its next start, the member is the only voter and elects itself. It then commits its
whole log, including entries that it did not know to be committed, because those may have been acknowledged.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.core.machine.state_machine import Machine
from raftmft.errors import CorruptFile
from raftmft.immutable import immutable
from raftmft.raft import configuration, stamped
from raftmft.raft.configuration import Configuration
from raftmft.raft.journal import Journal
from raftmft.raft.messages import LogEntry

REPLAYED_AT_ONCE = 512


@immutable
class LogStanding:
    """The position of a member's log. The survivor with the greatest (last_term, last_index) is the most up to date."""

    term: int
    last_index: int
    last_term: int
    commit_index: int
    configuration: Configuration


def standing(journal: Journal, founders: Sequence[str]) -> LogStanding:
    """Returns the position of the journal. `founders` has the same meaning as in Replica."""
    if journal.configurations:
        _, encoded = journal.configurations[-1]
        current = configuration.decode(encoded)
    else:
        current = Configuration(tuple(sorted(founders)))
    return LogStanding(
        term=journal.getCurrentTerm(),
        last_index=journal.last_index,
        last_term=journal.term_at(journal.last_index) or 0,
        commit_index=journal.getRaftCommitIndex(),
        configuration=current,
    )


def replay(journal: Journal, machine: Machine) -> None:
    """Applies the whole log, including entries that are not known to be committed. Use it only on a copy of the state.

    Raises CorruptFile if the machine's applied index is outside the log.
    """
    if not journal.base_index <= machine.applied <= journal.last_index:
        raise CorruptFile(
            f"{journal.path} contains entries {journal.base_index + 1} to {journal.last_index}, but the "
            f"state is at entry {machine.applied}: they do not match; recover another survivor, or "
            "restore a backup"
        )
    first = machine.applied + 1
    while first <= journal.last_index:
        log = journal.slice(first, min(journal.last_index, first + REPLAYED_AT_ONCE - 1))
        machine.apply_batch(stamped.decoded(log))
        first += len(log)


def make_sole_voter(journal: Journal, member: str, command: bytes) -> int:
    """Durably appends a configuration with `member` as the only voter, followed by `command`. Returns the command's
    index. Raises JournalFailed if the write fails.
    """
    term = journal.getCurrentTerm() + 1
    last = journal.last_index
    alone = Configuration((member,)).encode()
    return _append(journal, member, term, [(alone, last + 1, term), (command, last + 2, term)])


def begin_behind(journal: Journal, index: int, term: int, member: str, commands: Sequence[bytes]) -> int:
    """Starts a new journal after the snapshot at (index, term), with `member` as the only voter. Durably appends
    `commands` and returns the index of the last.
    """
    journal.reset_to(index, term, Configuration((member,)).encode())
    return _append(journal, member, term + 1, [(one, at, term + 1) for at, one in enumerate(commands, index + 1)])


def _append(journal: Journal, member: str, term: int, entries: list[LogEntry]) -> int:
    journal.setCurrentTerm(term, member)
    journal.extend(entries)
    batch = journal.take()
    assert batch is not None
    journal.put(batch)
    journal.settle(batch)
    _, last_index, _ = entries[-1]
    return last_index
