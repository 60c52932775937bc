"""Measures the state size, snapshot time, query times and proof time of a long audit log.

The benchmark runs in one process, without a network. It writes records with the real AuditWriter, without the commands
that would cause them, and packs them into a real chunk store. Reads are served from the page cache. Each simulated
session belongs to one of 1,000 users, uploads two new files and downloads one.

It prints two lines of JSON: one for the log before any record is packed, and one for the full, packed log.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from statistics import median
from typing import Any

from blake3 import blake3

from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.formats import json_line
from raftmft.core.audit.log import AuditLog, AuditWriter
from raftmft.core.audit.packs import fitting
from raftmft.core.audit.proofs import draft, prove
from raftmft.core.audit.query import AuditQuery
from raftmft.core.machine.database import copy_if_sparse
from raftmft.core.manifest import Manifest
from raftmft.core.options import KEEP_RECORDS_KEY, OPTIONS
from raftmft.features.audit.access import who_did
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.store.disk import SegmentStore
from tests.support.core.machine_world import HOUR_MS, World
from tests.support.database_images import copy_state

USERS = 1000
FOLDERS = 100
SESSIONS_AT_ONCE = 100
ROUNDS = 5
ENOUGH_MS = 500


class Log:
    """A replicated state with an audit log, and the chunk store that contains its packs."""

    def __init__(self, folder: str, store: SegmentStore) -> None:
        self.folder = folder
        self.store = store
        self.world = World(f"{folder}/state.db")
        self.world.rise()
        self.state = self.world.machine._state
        self.random = random.Random(1)
        self.packing_s = 0.0
        self.audit = AuditLog(self.state.db, lambda chunk_id: store.read(store.index.get(chunk_id), chunk_id))

    def grow(self, records: int, keep: int) -> None:
        state = self.state
        while state.audit_count < records:
            state.db.execute("BEGIN")
            for _ in range(SESSIONS_AT_ONCE):
                self._session(AuditWriter(state))
            state.save()
            state.db.execute("COMMIT")
            self.world.index = state.index
            while keep and state.audit_count - (packed := self.audit.packed()[0]) >= keep + fitting(packed, keep):
                self.packing_s += once_ms(lambda: self._pack(keep)) / 1000

    def _session(self, writer: AuditWriter) -> None:
        state = self.state
        pick = self.random.randrange
        user = pick(USERS)
        who = {
            "user": f"partner{user}",
            "member": f"5f3a9c0e7b21d84{pick(3)}",
            "session": state.index,
            "address": f"10.0.{user >> 8}.{user & 255}:{pick(32768, 61000)}",
        }
        a, b, c = (
            {
                "path": f"/orders/order-{pick(10**9)}.csv",
                "size": pick(1 << 24),
                "digest": self.random.randbytes(32).hex(),
            }
            for _ in range(3)
        )
        opened = {**c, "target": f"/:folder{user % FOLDERS}{c['path']}"}
        for kind, more in (
            ("login", {}),
            ("publish", a),
            ("publish", b),
            ("open", opened),
            ("read_end", c),
            ("logout", {}),
        ):
            state.index += 1
            state.now_ms += pick(6000)
            writer.record(kind, **who, **more)

    def _pack(self, keep: int) -> None:
        made = draft(self.audit, keep)
        content = Manifest(len(made.data), 0, blake3(made.data).digest())
        self.store.append(content.ids, made.data)
        self.world.ok(AuditPack(made.records, made.head, made.root, made.bloom, content, self.world.placement))

    def measure(self, verifies: bool) -> dict[str, Any]:
        audit = self.audit
        now = self.state.now_ms
        copy = f"{self.folder}/copy.db"
        self.store.sync()
        began = time.perf_counter()
        index = copy_state(self.world.machine.path, copy)
        if copy_if_sparse(copy, f"{copy}.packed"):
            os.replace(f"{copy}.packed", copy)
        snapshot = SnapshotFolder(f"{self.folder}/snapshot").make(copy, index, 1, b"")
        snapshot_ms = round(1000 * (time.perf_counter() - began))
        (old,) = audit.query(kind="publish", after_index=audit.last_index // 3, limit=1)
        proofs: list[Any] = []
        asked: dict[str, Callable[[], object]] = {
            "newest 1000": lambda: audit.query(newest=True),
            "last hour": lambda: audit.query(since_ms=now - HOUR_MS, newest=True),
            "an old hour": lambda: audit.query(since_ms=old["time"], until_ms=old["time"] + HOUR_MS, newest=True),
            "1000 after an old index": lambda: audit.query(after_index=old["index"]),
            "an old path": lambda: audit.query(path=old["path"], newest=True),
            "newest 1000 of a user": lambda: audit.query(user=old["user"], newest=True),
            "an unknown user": lambda: audit.query(user="nobody", newest=True),
            "a step of a search": lambda: audit.search(contains="nowhere"),
            "a folder's readers, 30 days": lambda: who_did(
                audit,
                AuditQuery(kind="open", folder="folder1", since=now - 720 * HOUR_MS),
                self.world.machine.users.names,
            ),
            "prove": lambda: proofs.extend(prove(audit, audit.count, old["index"])[1]),
            **({"verify": audit.verify} if verifies else {}),
        }
        return {
            "records": audit.count,
            "packs": len(audit.packs()),
            "state, bytes": os.path.getsize(copy),
            "packs, bytes": sum(pack.size for pack in audit.packs()),
            "packing, s": round(self.packing_s, 1),
            "snapshot, bytes": snapshot.size_bytes,
            "snapshot, ms": snapshot_ms,
            **{f"{name}, ms": usual_ms(work) for name, work in asked.items()},
            "proof without checkpoint, bytes": len(json_line(proofs[0])),
        }


def once_ms(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return 1000 * (time.perf_counter() - began)


def usual_ms(work: Callable[[], object]) -> float:
    times: list[float] = []
    while len(times) < ROUNDS and sum(times) < ENOUGH_MS:
        times.append(once_ms(work))
    return round(median(times), 1)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--records", type=int, default=10_000_000, help="records in the full log")
    parser.add_argument("--unpacked", type=int, default=1_000_000, help="records in the unpacked log")
    parser.add_argument(
        "--keep", type=int, default=int(OPTIONS[KEEP_RECORDS_KEY].default), help="value of audit.keep_records"
    )
    parser.add_argument("--verify", action="store_true", help="also time the verification of the whole hash chain")
    parser.add_argument("--dir", help="directory for the data, on a real disk (default: the temporary directory)")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        os.mkdir(f"{folder}/chunks")
        with closing(SegmentStore(f"{folder}/chunks")) as store:
            log = Log(folder, store)
            for records, keep in (options.unpacked, 0), (options.records, options.keep):
                log.grow(records, keep)
                print(json.dumps(log.measure(options.verify)), flush=True)
