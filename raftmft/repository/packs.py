"""The format of packs, which contain the blobs of a repository.

    pack      "RMFTPACK" | u32 version | encrypted blobs | encrypted trailer | u32 length of the encrypted trailer
    trailer   for each blob in order: 32 B id | u32 encrypted length | u8 encoding (0: as it is, 1: zlib)

Each blob and the trailer are encrypted separately with AES-256-GCM, so that a blob can be read with one ranged request.
The key is derived from the pack's random name, which is never used for other content, and the nonce is the offset in
the pack. The associated data is a blob's id, or the pack's first 12 bytes for the trailer.
"""

from __future__ import annotations

import os
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from raftmft.core.manifest import ID_SIZE, MAX_STORED
from raftmft.repository.keys import HEADER, NONCE_SIZE, TAG_SIZE, VERSION, RepositoryKeys
from raftmft.repository.objects import read_object
from raftmft.repository.storage.base import Storage

Buffer = bytes | bytearray | memoryview

MAGIC = b"RMFTPACK"
PREFIX = "packs/"
PACK_BYTES = 16 << 20
"""The size at which writers finish a pack."""
MAX_PACK_BYTES = 64 << 20
MAX_PACK_BLOBS = 8192
MAX_BLOB_BYTES = MAX_STORED
PACK_HEADER = HEADER.pack(MAGIC, VERSION)
ENTRY = struct.Struct(">32sIB")
PLAIN = 0
ZLIB = 1
_ZLIB_LEVEL = 1
_LENGTH_SIZE = 4
_MAX_TAIL_BYTES = MAX_PACK_BLOBS * ENTRY.size + TAG_SIZE + _LENGTH_SIZE
_USUAL_TAIL_BYTES = 1 << 14
_PATH = re.compile(r"packs/([0-9a-f])/(\1[0-9a-f]{31})")


class Pack(NamedTuple):
    """A pack's name (32 hexadecimal digits), its size in bytes, and its decrypted trailer."""

    name: str
    size: int
    trailer: bytes


class BlobLocation(NamedTuple):
    """Where one copy of a blob is stored. Places sort in the order in which they are best read."""

    pack: str
    offset: int
    length: int
    encoding: int
    id: bytes


def path_of(name: str) -> str:
    """Returns the object name of a pack. There are only 16 directories, because every run lists all of them."""
    return f"{PREFIX}{name[0]}/{name}"


def is_pack(path: str) -> bool:
    """Returns whether this is the object name of a pack."""
    return _PATH.fullmatch(path) is not None


def list_packs(storage: Storage) -> Iterator[tuple[str, int]]:
    """Yields the name and size of each pack. Objects with other names are ignored."""
    for path, size in storage.list(PREFIX):
        if match := _PATH.fullmatch(path):
            yield match[2], size


def places_in(pack: Pack) -> Iterator[BlobLocation]:
    """Yields the places of a pack's blobs, in order."""
    offset = HEADER.size
    for blob_id, length, encoding in ENTRY.iter_unpack(pack.trailer):
        yield BlobLocation(pack.name, offset, length, encoding, blob_id)
        offset += length


def is_consistent(pack: Pack) -> bool:
    """Returns whether the name is valid, and the trailer is well formed and accounts for exactly the pack's size."""
    if not _PATH.fullmatch(path_of(pack.name)) or len(pack.trailer) % ENTRY.size or pack.size > MAX_PACK_BYTES:
        return False
    lengths = [length for _, length, _ in ENTRY.iter_unpack(pack.trailer)]
    return (
        0 < len(lengths) <= MAX_PACK_BLOBS
        and max(lengths) <= MAX_BLOB_BYTES + TAG_SIZE
        and pack.size == HEADER.size + sum(lengths) + len(pack.trailer) + TAG_SIZE + _LENGTH_SIZE
    )


def build(keys: RepositoryKeys, blobs: Iterable[tuple[bytes, Buffer]], *, compress: bool) -> tuple[Pack, bytearray]:
    """Encrypts (id, content) pairs into a new pack. Each content is consumed before the next one is requested."""
    name = os.urandom(16).hex()
    encrypt = keys.cipher(path_of(name)).encrypt
    data = bytearray(PACK_HEADER)
    entries = []
    for blob_id, content in blobs:
        assert len(blob_id) == ID_SIZE and len(content) <= MAX_BLOB_BYTES
        encoding = PLAIN
        if compress and len(compressed := zlib.compress(content, _ZLIB_LEVEL)) < len(content):
            content = compressed
            encoding = ZLIB
        data += encrypt(len(data).to_bytes(NONCE_SIZE), content, blob_id)
        entries.append(ENTRY.pack(blob_id, len(content) + TAG_SIZE, encoding))
    trailer = b"".join(entries)
    data += encrypt(len(data).to_bytes(NONCE_SIZE), trailer, PACK_HEADER)
    data += (len(trailer) + TAG_SIZE).to_bytes(_LENGTH_SIZE)
    assert len(entries) <= MAX_PACK_BLOBS and len(data) <= MAX_PACK_BYTES
    return Pack(name, len(data), trailer), data


def read_trailer(storage: Storage, keys: RepositoryKeys, name: str, size: int) -> Pack | None:
    """Reads the trailer of a pack of `size` bytes. Returns None if it is damaged. Raises StorageError."""
    if not HEADER.size < size <= MAX_PACK_BYTES:
        return None
    path = path_of(name)
    tail = read_object(storage, keys, path, max(0, size - _USUAL_TAIL_BYTES), min(size, _USUAL_TAIL_BYTES))
    length = int.from_bytes(tail[-_LENGTH_SIZE:]) + _LENGTH_SIZE
    if length > min(size, _MAX_TAIL_BYTES):
        return None
    if length > len(tail):
        tail = read_object(storage, keys, path, size - length, length)
    nonce = (size - length).to_bytes(NONCE_SIZE)
    try:
        pack = Pack(name, size, keys.cipher(path).decrypt(nonce, tail[-length:-_LENGTH_SIZE], PACK_HEADER))
    except InvalidTag:
        return None
    return pack if is_consistent(pack) else None


def open_blob(cipher: AESGCM, place: BlobLocation, encrypted: Buffer, *, rehash: bool = True) -> bytes | None:
    """Decrypts a blob. Returns None if it is damaged.

    Decryption proves that the writer stored this content under this id. `rehash` also checks that the writer was right.
    """
    try:
        content = cipher.decrypt(place.offset.to_bytes(NONCE_SIZE), encrypted, place.id)
        if place.encoding == ZLIB:
            content = zlib.decompressobj().decompress(content, MAX_BLOB_BYTES)
    except InvalidTag, zlib.error:
        return None
    return content if not rehash or blake3(content).digest() == place.id else None


def is_intact(keys: RepositoryKeys, pack: Pack, data: bytes) -> bool:
    """Returns whether `data` is exactly this pack, by checking every byte of it."""
    cipher = keys.cipher(path_of(pack.name))
    view = memoryview(data)
    length = len(pack.trailer) + TAG_SIZE
    start = pack.size - length - _LENGTH_SIZE
    if len(data) != pack.size or view[: HEADER.size] != PACK_HEADER or int.from_bytes(view[-_LENGTH_SIZE:]) != length:
        return False
    try:
        trailer = cipher.decrypt(start.to_bytes(NONCE_SIZE), view[start:-_LENGTH_SIZE], PACK_HEADER)
    except InvalidTag:
        return False
    return trailer == pack.trailer and all(
        open_blob(cipher, place, view[place.offset : place.offset + place.length]) is not None
        for place in places_in(pack)
    )
