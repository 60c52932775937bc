"""The process that indexes a large backlog, at a low priority and without the node's interpreter lock.

The node first sends the paths of the index and of the state. Each further message asks the process to catch up with the
log, and it answers with these:

    ["chunk", ID]                 asks for a pack; the node answers with its bytes, or with None
    ["done", N, is_at_end]        N records are committed
    ["error", TEXT, is_damage]    it has given up
"""

from __future__ import annotations

import os
from contextlib import closing
from functools import partial
from pathlib import Path

from raftmft.child.link import ChildLink, run
from raftmft.errors import RaftmftError
from raftmft.features.transfers.builder import Builder
from raftmft.features.transfers.database import FAILURES, is_damage, open_writer, problem_of

NICENESS = 10
"""On a busy host, this leaves the process a tenth of a core, which is enough to keep up with the node."""
BATCH_RECORDS = 131_072
CACHE_KIB = 32_768


def _fetch(link: ChildLink, chunk_id: bytes) -> bytes:
    link.send("chunk", chunk_id)
    if (data := link.receive()[0]) is None:
        raise RaftmftError("no member has returned the pack")
    return bytes(data)


def main(link: ChildLink) -> None:
    """Serves the node until it closes the link."""
    index, state = link.receive()
    os.nice(NICENESS)
    while link.receive():
        try:
            with closing(open_writer(Path(index))) as db:
                db.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
                builder = Builder(db, state, partial(_fetch, link))
                is_at_end = False
                while not is_at_end:
                    position, is_at_end = builder.add_batch(BATCH_RECORDS)
                    if not is_at_end:
                        link.send("done", position.records, False)
            link.send("done", position.records, True)
        except FAILURES as error:
            link.send("error", problem_of(error), is_damage(error))


if __name__ == "__main__":
    run(main)
