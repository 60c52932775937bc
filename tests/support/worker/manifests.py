"""Reads the content of a manifest for the fakes of a node, without the worker's own reader."""

from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, split_ids
from raftmft.files.write import pieces

PIECE_HEADER_BYTES = len(pieces.encode(b"", 0))


def data_ids(manifest, read):
    """Returns the ids of all chunks with content, including pieces. `read` returns a stored chunk."""
    return [chunk_id for index in manifest.index_ids() for chunk_id in split_ids(read(index))] + manifest.data_ids()


def content_of(manifest, read, keys):
    """Returns the bytes of a file or checkpoint."""
    assert manifest.checkpoint_problem() is None, manifest.checkpoint_problem()
    chunks = [read(chunk_id) for chunk_id in data_ids(manifest, read)]
    tail = b""
    for _ in manifest.later_piece_ids():
        piece = chunks.pop()
        if not piece.startswith(pieces.MAGIC):
            piece = keys.decrypt(piece, len(piece) - ENCRYPTION_BYTES)
        tail = bytes(piece[PIECE_HEADER_BYTES:]) + tail
    size = manifest.size - len(tail)
    head = [keys.decrypt(chunk, min(CHUNK_SIZE, size - number * CHUNK_SIZE)) for number, chunk in enumerate(chunks)]
    content = b"".join([*head, tail])
    assert len(content) == manifest.size
    return content
