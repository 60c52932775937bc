"""The process that indexes a large backlog, at a low priority and without the node's interpreter lock.

Its arguments are the paths of the index and of the state. Each line on its standard input asks it to catch up with the
log, and it answers with lines of JSON:

    {"chunk": ID}                        asks for a pack; the node sends a line with its length, or -1, and its bytes
    {"done": N, "is_at_end": BOOL}       N records are committed
    {"error": TEXT, "is_damage": BOOL}   it has given up

It exits when its input ends. The node may kill it at any time.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

from raftmft.errors import RaftmftError
from raftmft.features.transfers.builder import Builder
from raftmft.features.transfers.database import FAILURES, is_damage, open_writer, problem_of

NICENESS = 10
"""On a busy host, this leaves the process a tenth of a core, which is enough to keep up with the node."""
BATCH_RECORDS = 131_072
CACHE_KIB = 32_768


def _say(**message: Any) -> None:
    os.write(sys.stdout.fileno(), json.dumps(message).encode() + b"\n")


def _fetch(chunk_id: bytes) -> bytes:
    _say(chunk=chunk_id.hex())
    line = sys.stdin.buffer.readline()
    if line and int(line) < 0:
        raise RaftmftError("no member has returned the pack")
    if not line or len(data := sys.stdin.buffer.read(int(line))) != int(line):
        sys.exit()  # the node has died, which must not be recorded as an unreadable pack
    return data


def main(index: str, state: str) -> None:
    """Serves the node until it closes the pipe."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.nice(NICENESS)
    while sys.stdin.buffer.readline():
        try:
            with closing(open_writer(Path(index))) as db:
                db.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
                builder, is_at_end = Builder(db, state, _fetch), False
                while not is_at_end:
                    position, is_at_end = builder.add_batch(BATCH_RECORDS)
                    if not is_at_end:
                        _say(done=position.records, is_at_end=False)
            _say(done=position.records, is_at_end=True)
        except FAILURES as error:
            _say(error=problem_of(error), is_damage=is_damage(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
