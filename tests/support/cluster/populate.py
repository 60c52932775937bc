"""Adds files to a stopped dev cluster, hundreds of times faster than a client: populate.py FILES SIZE DATA_DIR...

If FILES is "-", standard input has their paths.

The home of `demo` must already contain a file. Each new file has its own chunk, which every member stores. The files
have no audit records. This runs as a script and imports only raftmft, so the previous release can run it too.
"""

import shutil
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from functools import cache

from blake3 import blake3

from raftmft.cluster.repairer import Marker
from raftmft.node.host.datadir import DataDir
from raftmft.raft.configuration import Configuration
from raftmft.raft.journal import Journal
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.store.writer import SegmentWriter

PER_DIRECTORY = 1000
PER_SEGMENT = 60_000
"""About as many as files of 4 KiB fill."""


def populate(cluster, files, size):
    """Runs this script with the raftmft of the current PYTHONPATH."""
    data_dirs = [cluster.folder / name for name in cluster.names]
    subprocess.run([sys.executable, "-P", __file__, str(files), str(size), *data_dirs], check=True)


def populate_paths(cluster, paths, size):
    """Like `populate`, with these paths in the home. They share one chunk, and their directories must be new."""
    data_dirs = [cluster.folder / name for name in cluster.names]
    subprocess.run(
        [sys.executable, "-P", __file__, "-", str(size), *data_dirs], input="\n".join(paths).encode(), check=True
    )


def path_of(number):
    """Half of the files are in one directory."""
    group = number // PER_DIRECTORY
    return f"{'large' if group % 2 else f'batch{group:06}'}/order-{number:010}.edi"


def content_of(number, size):
    return blake3(b"%d" % number).digest(size)


def stored_chunks(members, files, size):
    """Stores the content of each file, and yields its id."""
    with ExitStack() as stack:
        writers = [stack.enter_context(closing(SegmentWriter(member.chunks, "populated"))) for member in members]
        for number in range(files):
            content = content_of(number, size)
            chunk_id = blake3(content).digest()
            for writer in writers:
                writer.append(chunk_id, content)
                if (number + 1) % PER_SEGMENT == 0:
                    writer.roll()
                    writer.sync()
            yield chunk_id


def insert_files(db, chunk_ids, size, path_of=path_of):
    """Inserts the rows as if one entry had created each file and directory."""
    (index,) = db.execute("SELECT applied FROM clock").fetchone()
    home, uid = db.execute("SELECT home, uid FROM users WHERE name = 'demo'").fetchone()
    (sample,) = db.execute("SELECT id FROM inodes WHERE uid = ? AND version > 0", (uid,)).fetchone()

    def add(parent, name, like, chunk_id=b""):
        nonlocal index
        index += 1
        is_file = bool(chunk_id)
        db.execute(
            "INSERT INTO inodes SELECT ?, kind, mode, uid, gid, atime, mtime, ctime, ?, 0, ?, ?, ?, nlink, "
            "target FROM inodes WHERE id = ?",
            (index, size * is_file, chunk_id, chunk_id.hex(), index * is_file, like),
        )
        db.execute("INSERT INTO dentries VALUES (?,?,?,?)", (parent, name.encode(), index, is_file))
        return index

    @cache
    def directory_at(path):
        above, _, name = path.rpartition("/")
        return add(directory_at(above), name, home) if path else home

    files = 0
    for chunk_id in chunk_ids:
        directory, _, name = path_of(files).rpartition("/")
        add(directory_at(directory), name, sample, chunk_id)
        files += 1
    db.execute(
        "UPDATE users SET files = files + ?1, file_bytes = file_bytes + ?1 * ?2 WHERE uid = ?3", (files, size, uid)
    )
    db.execute("UPDATE clock SET applied = ?", (index,))


def value_in(member, query):
    with closing(sqlite3.connect(member.state)) as db:
        return int(db.execute(query).fetchone()[0])


def applied_by(member):
    return value_in(member, "SELECT applied FROM clock")


def adopt_state(source, members):
    """Gives all members the state of `source`, and restarts their journals after it."""
    index = applied_by(source)
    placement = value_in(source, "SELECT value FROM settings WHERE key = 'placement'")
    with closing(Journal(str(source.journal))) as journal:
        term = journal.getCurrentTerm()
        founders = Configuration(tuple(sorted(spec.id for spec in source.read_seed().members)))
        configuration = journal.configurations[-1][1] if journal.configurations else founders.encode()
    snapshots = SnapshotFolder(str(source.snapshots))
    snapshot = snapshots.name(snapshots.make(str(source.state), index, term, configuration))
    for member in members:
        with closing(Journal(str(member.journal))) as journal:
            journal.reset_to(index, term, configuration)
            journal.setCurrentTerm(max(term, journal.getCurrentTerm()), None)
            journal.setRaftCommitIndex(index)
        Marker(member.repair_mark).move(index, placement)
        if member is not source:
            shutil.copy(source.state, member.state)
            shutil.copy(snapshot, member.snapshots.parent)
        member.leave_clean_mark()


def main():
    files = sys.argv[1]
    size = int(sys.argv[2])
    members = [DataDir(path) for path in sys.argv[3:]]
    source = max(members, key=applied_by)
    with closing(sqlite3.connect(source.state, isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; PRAGMA cache_size=-1000000; BEGIN")
        if files == "-":
            paths = sys.stdin.read().splitlines()
            insert_files(db, list(stored_chunks(members, 1, size)) * len(paths), size, paths.__getitem__)
        else:
            insert_files(db, stored_chunks(members, int(files), size), size)
        db.executescript("PRAGMA journal_mode=WAL")  # commits first
    adopt_state(source, members)


if __name__ == "__main__":
    main()
