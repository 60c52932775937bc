"""Manifests, which describe a file's content as chunk ids and have a bounded size regardless of the file's size.

A *chunk* is CHUNK_SIZE bytes of a file (the last one may be shorter), identified by the BLAKE3 digest of the stored
bytes. A manifest contains either the ids of the data chunks (depth 0) or the ids of *index chunks* (depth 1). An index
chunk is the concatenation of up to IDS_PER_INDEX data chunk ids, and is stored like any other chunk. With INLINE_IDS =
64, a manifest contains at most 2 KiB of ids and can describe 64 x 32768 x 1 MiB = 2 TiB.

A *checkpoint* of a growing file uses depth 2. Its index chunks cover a multiple of TAIL_IDS data chunks, and the ids of
the remaining 1 to TAIL_IDS data chunks are in the manifest itself. The last index chunk is thus rewritten once for
every TAIL_IDS MiB of data instead of at every checkpoint, which is an overhead of less than 2%. In exchange, such a
manifest contains up to 4 KiB of ids.

From feature level 14, the checkpoint of a slow upload uses depth 3 (IN_PIECES). Its last chunk is stored as 1 to
MAX_PIECES *pieces* (files/write/pieces.py), whose ids take the place of that chunk's id. Such checkpoints are frequent,
so the index chunks cover a multiple of SLOW_TAIL_IDS chunks, which keeps the manifest short.
"""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.immutable import immutable

CHUNK_SIZE = 1 << 20
ENCRYPTION_BYTES = 36
"""The number of bytes that encryption adds to a chunk (store/contentkeys.py)."""
MAX_STORED = CHUNK_SIZE + ENCRYPTION_BYTES
"""The maximum size of a chunk as it is stored and transferred."""
ID_SIZE = 32
INLINE_IDS = 64
TAIL_IDS = 64
IN_PIECES = 3
SLOW_TAIL_IDS = 4
MAX_PIECES = 32
IDS_PER_INDEX = CHUNK_SIZE // ID_SIZE
MAX_FILE_SIZE = INLINE_IDS * IDS_PER_INDEX * CHUNK_SIZE


@immutable
class Manifest:
    """A file's size in bytes and its concatenated chunk ids.

    At depth 0, `ids` identifies data chunks, and at depth 1, index chunks. At depths 2 and 3, which only checkpoints
    use, the ids of the index chunks are followed by those of the last data chunks.
    """

    size: int
    depth: int = 0
    ids: bytes = b""

    def id_list(self) -> list[bytes]:
        """Returns the ids in the manifest itself: `index_ids`, followed by `data_ids`."""
        return split_ids(self.ids)

    @property
    def indexed(self) -> int:
        """The number of leading data chunks whose ids are in index chunks."""
        return indexed(self.chunk_count, self.depth)

    def index_ids(self) -> list[bytes]:
        """Returns the ids of the index chunks. Each lists IDS_PER_INDEX data chunks; the last may list fewer."""
        return split_ids(self.ids[: index_count(self.indexed) * ID_SIZE])

    def data_ids(self) -> list[bytes]:
        """Returns the ids of the data chunks that follow the first `indexed` ones, including all pieces."""
        return split_ids(self.ids[index_count(self.indexed) * ID_SIZE :])

    def later_piece_ids(self) -> list[bytes]:
        """Returns the ids of the last chunk's pieces, except for the first."""
        return self.data_ids()[self.chunk_count - self.indexed :]

    @property
    def chunk_count(self) -> int:
        """The number of data chunks in the file."""
        return chunk_count(self.size)

    def problem(self) -> str | None:
        """Returns a one-line description of what is wrong with the manifest, or None if it is well formed."""
        if not (isinstance(self.size, int) and 0 <= self.size <= MAX_FILE_SIZE):
            return f"size must be 0..{MAX_FILE_SIZE}, not {self.size!r}"
        if self.depth not in (0, 1, 2) or not isinstance(self.ids, bytes):
            return f"depth must be 0, 1 or 2 and ids bytes, not {self.depth!r}"
        chunks = chunk_count(self.size)
        listed = indexed(chunks, self.depth)
        index = index_count(listed)
        data = chunks - listed
        if (
            index > INLINE_IDS
            or data > INLINE_IDS
            or len(self.ids) != (index + data) * ID_SIZE
            or (self.depth == 2 and not index)
        ):
            return f"{len(self.ids)} bytes of ids do not fit size {self.size} at depth {self.depth}"
        return None

    def checkpoint_problem(self) -> str | None:
        """Like `problem`, but also accepts depth 3."""
        if self.depth != IN_PIECES or not 0 < self.size <= MAX_FILE_SIZE:
            return self.problem()
        count, rest = divmod(len(self.ids), ID_SIZE)
        later = count - index_count(self.indexed) - (self.chunk_count - self.indexed)
        if rest or not 0 <= later < min(MAX_PIECES, self.size % CHUNK_SIZE or 1):
            return f"{len(self.ids)} bytes of ids do not fit size {self.size} at depth {self.depth}"
        return None


EMPTY = Manifest(0)


def chunk_count(size: int) -> int:
    """Returns the number of chunks needed for `size` bytes."""
    return -(-size // CHUNK_SIZE)


def indexed(chunks: int, depth: int) -> int:
    """Returns how many of `chunks` data chunks are listed in index chunks, in a manifest of this depth."""
    if depth < 2 or not chunks:
        return chunks if depth else 0
    return chunks - 1 - (chunks - 1) % (SLOW_TAIL_IDS if depth == IN_PIECES else TAIL_IDS)


def index_count(data_chunks: int) -> int:
    """Returns the number of index chunks needed to list `data_chunks` data chunks."""
    return -(-data_chunks // IDS_PER_INDEX)


def split_ids(ids: bytes) -> list[bytes]:
    """Splits the concatenated ids of a manifest or an index chunk into a list."""
    return [ids[i : i + ID_SIZE] for i in range(0, len(ids), ID_SIZE)]


def distinct_ids(ids: bytes, most: int) -> Iterator[list[bytes]]:
    """Yields the distinct ids in a concatenation, in lists of 1 to `most` ids.

    Each list comes from a slice of `most` ids, so a task that processes all 32,768 ids of an index chunk can let other
    tasks run in between. Duplicates are common because all chunks of zeros in a file have the same id.
    """
    seen: set[bytes] = set()
    for start in range(0, len(ids), most * ID_SIZE):
        new = [i for i in dict.fromkeys(split_ids(ids[start : start + most * ID_SIZE])) if i not in seen]
        seen.update(new)
        if new:
            yield new


def pack_ids(size: int, data_ids: list[bytes]) -> tuple[Manifest, list[bytes]]:
    """Returns a manifest for `data_ids`, and the contents of the index chunks that it needs.

    At depth 0, the manifest is complete and there are no index chunks. At depth 1, its `ids` is empty: the caller
    stores each index chunk and fills in the ids, because `core` does not hash chunks.
    """
    if len(data_ids) <= INLINE_IDS:
        return Manifest(size, 0, b"".join(data_ids)), []
    contents = [b"".join(data_ids[i : i + IDS_PER_INDEX]) for i in range(0, len(data_ids), IDS_PER_INDEX)]
    return Manifest(size, 1, b""), contents
