"""Records logs for tests/core/machine/test_released_logs.py. freeze.py runs this in the source tree of a release.

As a pytest plugin, it collects the entries that the release's tests of the state machine apply. As a program, it keeps
the few logs that reach the same lines of `core`, the same rejections and the same audit texts as all of them together.
Tests may patch limits or edit the database, so their own results are not used: the unchanged program replays each log.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Hashable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import msgpack
import pytest

from raftmft import core
from raftmft.core.commands import FeatureRaise
from raftmft.core.levels import CURRENT
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.core.outcome import Code
from raftmft.wire.commands import decode_outcome, encode_envelope, encode_outcome
from raftmft.wire.frames import FrameError
from tests.support.core.machine_world import World
from tests.support.frozen.replaying import Log, StoredEntry, decoded, replay, write_logs
from tests.support.suite.first_raise import share_raises

COLLECTED_VARIABLE = "RAFTMFT_COLLECTED_LOGS"
"""Names the file to which the plugin appends."""
MAX_LOGS_OF_A_TEST = 3
MAX_ENTRIES = 600
MAX_LOG_BYTES = 100_000
DIGEST_EVERY = 25
OVERHEAD_ENTRIES = 60
"""Creating a state takes about as long as applying so many entries."""
CORE = os.path.dirname(core.__file__)
_VALUES = re.compile(r"'[^']*'|\"[^\"]*\"|\S*[\d/]\S*")


@pytest.fixture(autouse=True)
def _collect_logs(request: pytest.FixtureRequest) -> Iterator[None]:
    logs: dict[int, list[CommittedEntry]] = {}
    apply = World.apply

    def note_log(world, *arguments, **options):
        if len(logs) < MAX_LOGS_OF_A_TEST:
            logs[id(world.entries)] = world.entries
        return apply(world, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(World, "apply", note_log)
        yield
    with open(os.environ[COLLECTED_VARIABLE], "ab") as file:
        for log in logs.values():
            entries = []
            for entry in log[:MAX_ENTRIES]:
                with suppress(FrameError):  # no node could have proposed this command
                    entries.append((entry.index, entry.stamp_ms, encode_envelope(entry.envelope)))
            msgpack.pack((request.node.nodeid, entries), file)


@dataclass
class Candidate:
    origin: str
    entries: tuple[StoredEntry, ...]
    reached: dict[Hashable, int]
    """For each line and text that the log reaches, the number of entries that it takes."""


@contextmanager
def _new_machine() -> Iterator[Machine]:
    machine = Machine(":memory:", encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    try:
        yield machine
    finally:
        machine.abandon()


@contextmanager
def _lines_of_core() -> Iterator[set[Hashable]]:
    lines: set[Hashable] = set()

    def note_line(frame, _event, _argument):
        lines.add((frame.f_code.co_filename, frame.f_lineno))
        return note_line

    sys.settrace(lambda frame, _event, _argument: note_line if frame.f_code.co_filename.startswith(CORE) else None)
    try:
        yield lines
    finally:
        sys.settrace(None)


def _examine(origin: str, entries: tuple[StoredEntry, ...]) -> Candidate:
    """Replays a log up to the first entry that a later release may decide differently, or that makes it too large."""
    reached: dict[Hashable, int] = {}
    size_bytes = 0
    with _new_machine() as machine:
        share_raises(machine)
        for count, entry in enumerate(decoded(entries), 1):
            command = entry.envelope.command
            size_bytes += len(entries[count - 1][2])
            if size_bytes > MAX_LOG_BYTES or (isinstance(command, FeatureRaise) and command.level > CURRENT.newest):
                break
            with _lines_of_core() as found:
                (outcome,) = machine.apply_batch([entry])
            if outcome.rejection and outcome.rejection.code == Code.INTERNAL:
                break
            found.add((type(command), outcome.rejection and _VALUES.sub("", outcome.rejection.text)))
            records = machine._db.execute("SELECT kind, outcome FROM audit WHERE idx = ?", (entry.index,))
            found.update((kind, _VALUES.sub("", text)) for kind, text in records)
            for feature in found:
                reached.setdefault(feature, count)
        return Candidate(origin, entries, reached if machine.is_bootstrapped else {})


def _select(candidates: list[Candidate]) -> Iterator[tuple[str, tuple[StoredEntry, ...]]]:
    """Repeatedly takes the log that adds the most for its length, and ends it after its last addition."""

    def gain(candidate: Candidate) -> float:
        return len(candidate.reached) / (OVERHEAD_ENTRIES + max(candidate.reached.values()))

    while candidates := [candidate for candidate in candidates if candidate.reached]:
        best = max(candidates, key=gain)
        yield best.origin, best.entries[: max(best.reached.values())]
        covered = set(best.reached)
        for candidate in candidates:
            for feature in covered.intersection(candidate.reached):
                del candidate.reached[feature]


def _record(origin: str, stored: tuple[StoredEntry, ...]) -> Log:
    entries = decoded(stored)
    # In the batch that raises the level, SQLite parses the whole schema again after each rejected command.
    raises = [count for count, entry in enumerate(entries, 1) if isinstance(entry.envelope.command, FeatureRaise)]
    ends = sorted({*raises, *range(DIGEST_EVERY, len(entries), DIGEST_EVERY), len(entries)})
    outcomes: list[bytes] = []
    digests = {}
    with _new_machine() as machine:
        for batch, digest in replay(share_raises(machine), entries, ends):
            outcomes += batch
            digests[len(outcomes)] = digest
    return Log(origin, stored, tuple(outcomes), digests)


def main() -> None:
    with open(os.environ[COLLECTED_VARIABLE], "rb") as file:
        origins = {entries: origin for origin, entries in msgpack.Unpacker(file, use_list=False)}
    candidates = [_examine(origin, entries) for entries, origin in origins.items()]
    logs = [_record(origin, entries) for origin, entries in sorted(_select(candidates))]
    write_logs(Path(sys.argv[1]), logs)
    print(f"kept {len(logs)} of {len(candidates)} logs, with {sum(len(log.entries) for log in logs)} entries")


if __name__ == "__main__":
    main()
