"""Writes a snapshot, and checks that the target has every blob that it needs.

The check does not look up each blob. When a piece of a list (idlists.py) and all blobs that it names have been found, a
*proof* records their packs (facts.py). Packs never change, so a later draft only checks that those packs are still
usable according to its own listing of the target. A piece without such a proof is checked blob by blob.

A listing does not show altered bytes, so the draft also reads the essential blobs (rotation.py).
"""

from __future__ import annotations

import os
import random
import struct
import tempfile
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict
from functools import partial
from itertools import chain
from pathlib import Path

from blake3 import blake3

from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.repository.cache import Cache
from raftmft.repository.damage import retire_suspects
from raftmft.repository.errors import ContentLacking, DamageFound, RepositoryError
from raftmft.repository.facts import Facts, decode_packs, encode_packs
from raftmft.repository.generations import MAX_CLOCK_SKEW_MS
from raftmft.repository.idlists import IdList, IdListWriter
from raftmft.repository.records import SNAPSHOT
from raftmft.repository.repository import PackBuffer, Repository
from raftmft.repository.rotation import read_essential
from raftmft.repository.snapshots import (
    STATE_BLOCK_BYTES,
    Snapshot,
    SnapshotInfo,
    decode_snapshot,
    new_id,
    read_snapshot,
)
from raftmft.text.display import counted

STATE_PIECE_IDS = 128
"""Changed blocks are scattered, and each one changes its piece, so the pieces of the state's list are short."""
MAX_AUDIT_PIECES = 512
"""Their ids are in the snapshot, whose size is limited. They name about half a million packs."""
MAX_SPOOL_MEMORY_BYTES = 8 << 20
MAX_REPORTED_IDS = 10_000
_NEXT_TO_READ = b"next to read"


class SnapshotDraft:
    """A snapshot that is being written. It is not thread-safe, and an abandoned draft leaves only unused blobs."""

    def __init__(self, repository: Repository) -> None:
        self._repository = repository
        self.facts = Facts(repository.catalog, "run")
        """Are saved with the snapshot. Keys of ID_SIZE bytes are those of proofs."""
        self._usable = repository.catalog.use(Cache.usable)
        self._relied_on: set[int] = set()
        self._buffer = PackBuffer(repository, compress=True)
        # Pieces are sent apart from blocks, so that they are in few packs. A prune examines the packs of changed lists.
        self._blocks, self._pieces, self._unproven = (_Spool(repository.cache_directory) for _ in range(3))
        self._upper_pieces: list[bytes] = []
        self._content_pieces: list[bytes] = []
        self._chunks = 0
        self._state: tuple[int, IdList] | None = None
        self._audit_pieces = b""
        self._essential: list[bytes] = []  # concatenated ids, except those of content pieces and upper pieces
        self._new: set[bytes] = set()

    @property
    def written_bytes(self) -> int:
        """The size of the packs that the draft has written for the state and the lists."""
        return self._buffer.written_bytes

    def add_contents(self, piece: bytes) -> tuple[bytes, list[bytes]]:
        """Appends 1 to MAX_PIECE_IDS concatenated ids to the list of referenced chunks. Ids may be repeated.

        Returns the id of this piece, and the chunks that the target lacks, which the caller stores.
        """
        piece_id, lacking = self._add_piece(piece)
        self._content_pieces.append(piece_id)
        self._chunks += len(piece) // ID_SIZE
        return piece_id, lacking

    def reuse_contents(self, piece_ids: bytes, chunks: int) -> bool:
        """Appends earlier pieces with this total of chunks. Returns False instead unless all are known to be stored."""
        if not all(map(self._rely_on, split_ids(piece_ids))):
            return False
        self._content_pieces.append(piece_ids)
        self._chunks += chunks
        return True

    def mark_audit_packs(self, piece_ids: bytes, chunk_ids: bytes) -> None:
        """Names the pieces of the contents that list the packs of the audit log and nothing else, and those packs."""
        self._audit_pieces = piece_ids
        self._essential.append(chunk_ids)

    def add_state(self, path: Path, block_ids: bytes, *, send_now: bool = False) -> None:
        """Copies the blocks of the state's file that the target lacks. The file may change once this has returned.

        `block_ids` are the concatenated ids of all blocks. Raises RepositoryError if a block that is read does not
        match. The blocks wait locally for `commit`, unless `send_now` is set.
        """
        mismatch = f"{path} does not match its checksums; check this member's disk, and run the backup again"
        piece_ids = []
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            blocks = len(block_ids) // ID_SIZE
            if blocks != -(-size // STATE_BLOCK_BYTES):
                raise RepositoryError(mismatch)
            for first in range(0, blocks, STATE_PIECE_IDS):
                piece = block_ids[first * ID_SIZE : (first + STATE_PIECE_IDS) * ID_SIZE]
                piece_id, lacking = self._add_piece(piece)
                piece_ids.append(piece_id)
                for number, block_id in enumerate(split_ids(piece) if lacking else (), first):
                    if block_id in lacking:
                        block = os.pread(file.fileno(), STATE_BLOCK_BYTES, number * STATE_BLOCK_BYTES)
                        if blake3(block).digest() != block_id:
                            raise RepositoryError(mismatch)
                        (self._buffer if send_now else self._blocks).add(block_id, block)
                        self._new.add(block_id)
        self._essential += [block_ids, *piece_ids]
        self._state = size, self._list_of(piece_ids, depth=1)

    def commit(
        self,
        info: SnapshotInfo,
        cluster_key: bytes,
        *,
        missing: Collection[bytes] = (),
        clock_ms: int = 0,
        ancestors: Mapping[str, int] | None = None,
        host: Mapping[str, str] | None = None,
        lost: list[str] | None = None,
        is_extra: bool = False,
    ) -> Snapshot:
        """Writes the snapshot, if a new listing of the target shows every blob that it needs except `missing`.

        Raises ContentLacking otherwise, or DamageFound, after which the caller may begin another draft. Raises NotOwner
        if the repository belongs to another cluster. `lost`, if not None, makes the snapshot good although chunks are
        missing, and becomes its `lost_examples`.
        """
        assert self._state is not None, "add_state comes first"
        repository = self._repository
        excused = set(missing)
        snapshot_id = new_id(info.time_ms)
        value = {
            "info": asdict(info),
            "chunks": self._chunks,
            "missing": len(excused),
            "state_bytes": self._state[0],
            "state_list": self._state[1],
            "content_list": self._list_of(self._content_pieces, depth=1),
            "missing_list": self._list_of(sorted(excused), depth=0),
            "sealed_key": repository.keys.seal(SNAPSHOT.prefix + snapshot_id, cluster_key),
        }
        if 0 < len(self._audit_pieces) <= MAX_AUDIT_PIECES * ID_SIZE:
            value["audit_list"] = IdList(1, self._audit_pieces)
        if 0 < clock_ms < info.time_ms - MAX_CLOCK_SKEW_MS:
            value["clock_ms"] = clock_ms
        value |= {key: dict(given) for key, given in (("ancestors", ancestors), ("host", host)) if given}
        if lost is not None:
            value["lost"] = lost
        if is_extra:
            value["extra"] = True
        snapshot = decode_snapshot(snapshot_id, value)
        repository.check_identity()
        repository.check_owner(info.cluster_id)
        for blob_id, content in chain(self._blocks, self._pieces):
            self._buffer.add(blob_id, content)
            self._new.add(blob_id)
        self._buffer.flush()
        repository.refresh()
        losses = repository.catalog.losses
        self._check(excused)
        self._read_essential()
        self.facts.save()
        repository.write_index()
        repository.records.write(SNAPSHOT, snapshot_id, value)
        read_snapshot(repository, snapshot_id)
        # This process may have stalled since the check, while a prune ran. A prune retires packs and then lists the
        # snapshots, so either it has seen this snapshot, or its work is visible here.
        repository.refresh()
        if repository.catalog.losses != losses:
            try:
                self._check(excused)
            except ContentLacking:
                if not repository.append_only:
                    repository.delete([SNAPSHOT.prefix + snapshot_id])
                raise
        self.close()
        return snapshot

    def close(self) -> None:
        """Frees the temporary files of a draft that will not be committed."""
        for spool in (self._blocks, self._pieces, self._unproven):
            spool.close()

    def _rely_on(self, piece_id: bytes) -> bool:
        """Returns whether the piece has a proof whose packs are usable. They must then stay so until the commit."""
        if (proof := self.facts.get(piece_id)) is None:
            return False
        packs = decode_packs(proof)
        if not self._usable.issuperset(packs):
            return False
        self._relied_on.update(packs)
        return True

    def _add_piece(self, piece: bytes) -> tuple[bytes, list[bytes]]:
        piece_id = blake3(piece).digest()
        if self._rely_on(piece_id):
            return piece_id, []
        self._unproven.add(piece_id, piece)
        if self._repository.lacking([piece_id]):
            self._pieces.add(piece_id, piece)
        return piece_id, self._repository.lacking(split_ids(piece))

    def _list_of(self, ids: list[bytes], *, depth: int) -> IdList:
        def store(piece_id: bytes, piece: bytes) -> None:
            self._upper_pieces.append(piece_id)
            if self._repository.lacking([piece_id]):
                self._pieces.add(piece_id, piece)

        writer = IdListWriter(store)
        writer.add(b"".join(ids))
        root = writer.finish()
        return IdList(root.depth + depth, root.ids) if root.ids else root

    def _read_essential(self) -> None:
        ids = split_ids(b"".join((*self._essential, *self._content_pieces, *self._upper_pieces)))
        reused = [blob_id for blob_id in dict.fromkeys(ids) if blob_id not in self._new]
        # Without a record, a fixed start would have a member that often loses its cache read only the first blobs.
        start = int(self.facts.get(_NEXT_TO_READ) or random.getrandbits(32))
        self.facts.put(_NEXT_TO_READ, b"%d" % read_essential(self._repository, self._new, reused, start))
        if lines := retire_suspects(self._repository):
            raise DamageFound(lines)

    def _check(self, excused: set[bytes]) -> None:
        repository = self._repository
        first = repository.lacking(self._upper_pieces)
        count = len(first)
        for piece_id, piece in self._unproven:
            packs, lacking = repository.catalog.use(partial(Cache.locate, ids=[piece_id, *split_ids(piece)]))
            if not lacking:
                self.facts.put(piece_id, encode_packs(packs))
            lacking = [blob_id for blob_id in lacking if blob_id == piece_id or blob_id not in excused]
            count += len(lacking)
            first += lacking[: MAX_REPORTED_IDS - len(first)]
        gone = self._relied_on - repository.catalog.use(Cache.usable)
        if count or gone:
            amount = counted(count, "blob") if count else counted(len(gone), "pack")
            raise ContentLacking(
                f"the snapshot was not saved because {repository} lacks {amount} of it; run the backup again", first
            )


class _Spool:
    """Distinct blobs in memory, or in an anonymous file if there are many. All are added before any is read."""

    _HEAD = struct.Struct(f">{ID_SIZE}sI")

    def __init__(self, directory: Path | None) -> None:
        self._file = tempfile.SpooledTemporaryFile(MAX_SPOOL_MEMORY_BYTES, dir=str(directory) if directory else None)
        self._ids: set[bytes] = set()

    def add(self, blob_id: bytes, content: bytes) -> None:
        if blob_id not in self._ids:
            self._ids.add(blob_id)
            self._file.write(self._HEAD.pack(blob_id, len(content)) + content)

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        self._file.seek(0)
        while head := self._file.read(self._HEAD.size):
            blob_id, size = self._HEAD.unpack(head)
            if blake3(content := self._file.read(size)).digest() != blob_id:
                raise RepositoryError("a temporary file of the backup is damaged; check the disk of the data directory")
            yield blob_id, content

    def close(self) -> None:
        self._file.close()
