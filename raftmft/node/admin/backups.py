"""The admin API's backups: a snapshot of the replicated state, made now, and handed out block by block.

A caller gets the header first and checks each block by its id (raft/snapshots.py), so that what it puts together is
whole whatever happens on the way. The file is held open until its last block was asked for, or others were made since.
The audit log's packs follow the state as further blocks, read from wherever they lie (node/offline/backups.py).
"""

from __future__ import annotations

import base64
import os
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Any

import trio

from raftmft.core.errors import RaftmftError
from raftmft.core.evidence.packs import Pack
from raftmft.core.outcome import Code
from raftmft.node.admin.api import ADMIN, V1, Call, Operation
from raftmft.node.admin.audit import iso
from raftmft.node.admin.fields import Field
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.evidence.reading import AuditReader
from raftmft.node.state import ReplicatedState
from raftmft.raft.snapshots import HEAD_BYTES, MAX_BLOCKS, Snapshot, SnapshotFolder, digest
from raftmft.raft.snapshotter import Snapshotter

MAX_HELD = 2
"""Backups that are being fetched at once."""
BACKUP = {"cluster": str, "cluster_id": str, "index": int, "time": str, "root": str, "bytes": int, "blocks": int,
          "header": str, "audit_missing": int}


@dataclass(frozen=True, slots=True)
class _Held:
    fd: int
    snapshot: Snapshot
    offsets: tuple[int, ...]
    packs: tuple[Pack, ...]


class BackupsApi:
    """What `raftmft backup create` asks."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, snapshotter: Snapshotter, folder: SnapshotFolder,
                 reader: AuditReader) -> None:
        self._state, self._epoch, self._snapshotter, self._folder = state, epoch, snapshotter, folder
        self._reader = reader
        self._held: dict[str, _Held] = {}

    def operations(self) -> list[Operation]:
        """The routes."""
        root = Field("root", "text", "the backup's root, in hex", required=True)
        number = Field("number", "whole", "which block; the first is 0", required=True, high=MAX_BLOCKS)
        return [
            Operation("POST", f"{V1}/backups", "Make a backup of the replicated state, as of now, to be fetched",
                      self._create, BACKUP, ADMIN, deed="backup create",
                      query=(Field("incomplete_audit", "flag", "leave out packed audit records that cannot be read"),)),
            Operation("GET", f"{V1}/backups/block", "A block of a backup made just now, in base64", self._block,
                      {"data": str}, ADMIN, query=(root, number)),
        ]

    async def _create(self, call: Call) -> Any:
        await self._epoch.barrier()
        snapshot = await self._snapshotter.make()
        if snapshot is None:
            raise RaftmftError("no snapshot of the state could be made; see the node's log")
        offsets = tuple(accumulate((size for size, _ in snapshot.blocks[:-1]), initial=HEAD_BYTES))
        packs = self._state.machine.audit.packs("version <= ?", snapshot.index)
        if len(offsets) + len(packs) > MAX_BLOCKS:
            raise RaftmftError(f"state and audit log are more than the {MAX_BLOCKS} blocks of a backup; keep a "
                               "member's raft/snapshot.* file and a raftmft audit export instead")
        fd = os.open(self._folder.name(snapshot), os.O_RDONLY | os.O_CLOEXEC)
        try:
            blocks = await self._blocks_of(packs, call.query.get("incomplete_audit", False))
        except BaseException:
            os.close(fd)
            raise
        snapshot = replace(snapshot, blocks=(*snapshot.blocks, *blocks.values()))
        self._hold(_Held(fd, snapshot, offsets, tuple(blocks)))
        settings = self._state.machine.settings
        return {"cluster": settings.cluster, "cluster_id": settings.cluster_id, "index": snapshot.index,
                "time": iso(self._state.machine.now_ms), "root": snapshot.root.hex(), "bytes": snapshot.size_bytes,
                "blocks": len(snapshot.blocks), "header": base64.b64encode(snapshot.header()).decode(),
                "audit_missing": sum(pack.records for pack in packs if pack not in blocks)}

    async def _blocks_of(self, packs: list[Pack], may_lack: bool) -> dict[Pack, tuple[int, bytes]]:
        blocks = {}
        for pack in packs:
            try:
                blocks[pack] = pack.size, digest(await self._reader.chunk(pack.chunk_id))
            except (RaftmftError, OSError) as error:
                if not may_lack:
                    raise RaftmftError(f"the audit records of index {pack.first} to {pack.last} cannot be read "
                                       f"({error}); bring back a member that holds them, or go without them by "
                                       "raftmft backup create --incomplete-audit") from None
        return blocks

    def _hold(self, held: _Held) -> None:
        root = held.snapshot.root.hex()
        self._let_go(root)
        while len(self._held) >= MAX_HELD:
            self._let_go(next(iter(self._held)))
        self._held[root] = held

    def _let_go(self, root: str) -> None:
        held = self._held.pop(root, None)
        if held is not None:
            os.close(held.fd)

    async def _block(self, call: Call) -> Any:
        root, number = call.query["root"], call.query["number"]
        held = self._held.get(root)
        if held is None or number >= len(held.snapshot.blocks):
            raise Rejected(Code.NOT_FOUND, "there is no such block here any more; make another backup")
        fd = os.dup(held.fd)  # another caller may let go of it meanwhile
        try:
            size = held.snapshot.blocks[number][0]
            data = (await trio.to_thread.run_sync(os.pread, fd, size, held.offsets[number])
                    if number < len(held.offsets) else
                    await self._reader.chunk(held.packs[number - len(held.offsets)].chunk_id))
        except OSError as error:
            raise RaftmftError(f"the backup cannot be read here: {error.strerror or error}") from None
        finally:
            os.close(fd)
        if number == len(held.snapshot.blocks) - 1:
            self._let_go(root)
        return {"data": base64.b64encode(data).decode()}
