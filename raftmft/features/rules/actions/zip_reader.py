"""Reads a zip archive that a partner has sent, with bounded memory and without blocking the event loop.

Python's zipfile is not used. It loads a central directory of any size before its entries can be counted, and its checks
for overlapping entries depend on the patch release. It also accepts data before an archive, and therefore takes a
truncated archive for the last one that is stored inside it.

Only the central directory is trusted to describe the entries, so data descriptors are never read. An entry that yields
more than its declared size is damaged, which makes the sum of those sizes a limit on the bytes that are written.
"""

from __future__ import annotations

import stat
import struct
import zlib
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass

import trio

from raftmft.cluster.walks import Walk
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.features.rules.actions.formats.zip_codecs import (
    AES_KEY_BYTES,
    MAC_BYTES,
    VERIFIER_BYTES,
    AesDecryptor,
    Inflater64,
)
from raftmft.node.egress.errors import Failed
from raftmft.text.display import clipped

MAX_NAME_BYTES = 1024
_END = struct.Struct("<4sH4xHII2x")
_END_64 = struct.Struct("<4s12xI12xQQQ")
_LOCATOR_BYTES = 20
_MAX_QUICK_BYTES = 32 << 10
"""Inflating a file of this size costs less than passing it to a thread."""
_MAX_COMMENT_BYTES = 0xFFFF
_CENTRAL = struct.Struct("<4sxB2xHH4xIIIHHH4xII")
_LOCAL = struct.Struct("<4s22xHH")
_ZIP64_FIELD = 0x0001
_UNICODE_PATH_FIELD = 0x7075
_IN_ZIP64_FIELD = 0xFFFFFFFF
_ENCRYPTED_FLAGS = 0x41
_UTF8_FLAG = 0x800
_STORED = 0
_DEFLATED = 8
_DEFLATED_64 = 9
_AES = 99
_AES_FIELD = 0x9901
_AES_HEADER = struct.Struct("<H2xBH")
_OTHER_METHODS = {12: "bzip2", 14: "LZMA", 93: "Zstandard", 95: "XZ", 98: "PPMd"}
_UNIX_SYSTEMS = (3, 19)
_DOS_DIRECTORY = 0x10
_MAX_FIELDS = 32


class BadArchive(Failed):
    """The archive can never be unpacked."""

    def __init__(self, text: str) -> None:
        super().__init__(text, final=True)


def _damaged(cause: str) -> BadArchive:
    return BadArchive(f"the archive is damaged: {cause}; ask the sender to send it again")


@dataclass(slots=True)
class ZipEntry:
    """A record of the central directory. `utf8_name` is None if the record does not say how its name is encoded."""

    raw_name: bytes
    utf8_name: bytes | None
    file_type: int
    method: int
    crc: int | None
    size: int
    packed_size: int
    offset: int
    end: int = 0
    """The offset of whatever follows the entry."""
    salt_bytes: int = 0
    """0 unless the entry is encrypted."""

    @property
    def shown(self) -> str:
        """The name, for an error message."""
        return clipped((self.utf8_name or self.raw_name).decode(errors="replace"), 120)


class ZipReader:
    """An archive of `size` bytes. `chunks(n)` yields its chunks from the n-th on. All methods raise BadArchive."""

    def __init__(self, chunks: Callable[[int], AsyncGenerator[bytes]], size: int) -> None:
        self._chunks = chunks
        self._size = size
        self._stream: AsyncGenerator[bytes] | None = None
        self._next = -1
        self._password = b""
        self._recent: dict[int, bytes] = {}

    async def aclose(self) -> None:
        """Stops reading."""
        if self._stream is not None:
            await self._stream.aclose()

    async def entries(self, most: int, password: str = "") -> list[ZipEntry]:
        """Returns the entries in the order of their data. There may be at most `most`. `read` uses the password."""
        self._password = password.removeprefix("\ufeff").rstrip("\r\n").encode()  # it usually comes from a file
        count, start, end = await self._find_directory()
        entries: list[ZipEntry] = []
        position = start
        async for _ in Walk().over(range(most), 4):
            if position >= end:
                break
            entry, position = await self._entry_at(position)
            entries.append(entry)
        if position < end:
            raise too_many_entries(most)
        if position > end or (len(entries) - count) % 0x10000:  # without Zip64, some programs let the count overflow
            raise _damaged("its list of entries is inconsistent")
        entries.sort(key=lambda entry: entry.offset)
        for entry in reversed(entries):
            entry.end, start = start, entry.offset
        return entries

    async def read(self, entry: ZipEntry) -> AsyncGenerator[bytes]:
        """Yields an entry's content in pieces of at most a chunk. It is intact only if the iteration ends normally."""
        signature, name_bytes, extra_bytes = _LOCAL.unpack(await self._read(entry.offset, _LOCAL.size))
        name = await self._read(entry.offset + _LOCAL.size, name_bytes)
        position = entry.offset + _LOCAL.size + name_bytes + extra_bytes
        end = position + entry.packed_size
        if end > entry.end:
            raise _damaged(f"{entry.shown} overlaps another entry")
        if signature != b"PK\3\4" or name.replace(b"\\", b"/") != entry.raw_name.replace(b"\\", b"/"):
            raise _damaged(f"the header of {entry.shown} is wrong")
        inflater = Inflater64() if entry.method == _DEFLATED_64 else zlib.decompressobj(-zlib.MAX_WBITS)
        is_quick = entry.method == _DEFLATED and max(entry.size, entry.packed_size) <= _MAX_QUICK_BYTES
        size = crc = 0
        async with aclosing(self._decrypted(entry, position, end)) as packed:
            async for data in packed:
                has_more = True
                while has_more and not inflater.eof:
                    try:
                        if entry.method == _STORED:
                            piece = data
                        elif is_quick:
                            piece = inflater.decompress(data, CHUNK_SIZE)
                        else:
                            piece = await trio.to_thread.run_sync(inflater.decompress, data, CHUNK_SIZE)
                    except zlib.error, ValueError:
                        raise _damaged(f"{entry.shown} cannot be decompressed") from None
                    size = size + len(piece)
                    crc = zlib.crc32(piece, crc)
                    if size > entry.size:
                        raise _damaged(f"{entry.shown} is larger than its header says")
                    if piece:
                        yield piece
                    data = inflater.unconsumed_tail
                    has_more = entry.method != _STORED and len(piece) == CHUNK_SIZE
        if size != entry.size or entry.crc not in (crc, None):
            raise _damaged(f"{entry.shown} has a wrong {'checksum' if size == entry.size else 'size'}")

    async def _decrypted(self, entry: ZipEntry, position: int, end: int) -> AsyncGenerator[bytes]:
        """Yields an entry's compressed data. If that is encrypted, it is authenticated after the last piece."""
        aes = None
        if entry.salt_bytes:
            header = await self._read(position, entry.salt_bytes + VERIFIER_BYTES)
            aes = await trio.to_thread.run_sync(AesDecryptor, self._password, header[: entry.salt_bytes])
            if not header.endswith(aes.verifier):
                raise BadArchive(f"the password for {entry.shown} is wrong; correct password=, then retry the event")
            position = position + len(header)
            end = end - MAC_BYTES
        while position < end:
            data = await self._read(position, min(end - position, CHUNK_SIZE - position % CHUNK_SIZE))
            position += len(data)
            yield await trio.to_thread.run_sync(aes.decrypt, data) if aes else data
        if aes and not aes.is_authentic(await self._read(end, MAC_BYTES)):
            raise _damaged(f"{entry.shown} has a wrong authentication code")

    async def _find_directory(self) -> tuple[int, int, int]:
        """Returns the number of entries, and the offsets at which the central directory starts and ends."""
        base = max(0, self._size - _MAX_COMMENT_BYTES - _END.size - _LOCATOR_BYTES - _END_64.size)
        tail = await self._read(base, self._size - base)
        at = max(0, len(tail) - _END.size + 4)
        while (at := tail.rfind(b"PK\5\6", 0, at)) >= 0:  # a comment may contain the signature too
            _, disk, count, size, start = _END.unpack_from(tail, at)
            end = base + at
            at_64 = at - _LOCATOR_BYTES - _END_64.size
            if at_64 >= 0 and tail.startswith(b"PK\6\6", at_64) and tail.startswith(b"PK\6\7", at - _LOCATOR_BYTES):
                _, disk, count, size, start = _END_64.unpack_from(tail, at_64)
                end = base + at_64
            if start + size == end:
                if disk:
                    raise BadArchive("the file is one part of a split archive; ask the sender for a single zip file")
                if b"PK\3\4" in tail[at:]:
                    raise _damaged("another archive is appended to it")
                return count, start, end
            if (start + size - end) % (1 << 32) == 0:  # macOS's Archive Utility lets the offsets overflow
                raise BadArchive(
                    "the archive has over 4 GiB but does not use Zip64; ask the sender to create it with "
                    "another program, such as 7-Zip"
                )
        if await self._read(0, min(2, self._size)) == b"PK":
            raise _damaged("it is truncated, or was altered in transit")
        raise BadArchive("the file is not a zip archive; ask the sender for one, or narrow the rule with --names")

    async def _entry_at(self, position: int) -> tuple[ZipEntry, int]:
        """Returns a record of the central directory, and the offset of the next one."""
        (
            signature,
            system,
            flags,
            method,
            crc,
            packed_size,
            size,
            name_bytes,
            extra_bytes,
            comment_bytes,
            attributes,
            offset,
        ) = _CENTRAL.unpack(await self._read(position, _CENTRAL.size))
        if signature != b"PK\1\2":
            raise _damaged("its list of entries is inconsistent")
        position += _CENTRAL.size
        name = await self._read(position, name_bytes)
        fields = _fields(await self._read(position + name_bytes, extra_bytes))
        wide = fields.get(_ZIP64_FIELD, b"")
        numbers = [size, packed_size, offset]
        for at, number in enumerate(numbers):
            if number == _IN_ZIP64_FIELD and len(wide) >= 8:
                numbers[at] = int.from_bytes(wide[:8], "little")
                wide = wide[8:]
        utf8_name = name if flags & _UTF8_FLAG else None
        # The field is out of date if its checksum differs, because the entry was renamed by a program that ignores it.
        if (path := fields.get(_UNICODE_PATH_FIELD, b""))[:5] == b"\1" + zlib.crc32(name).to_bytes(4, "little"):
            utf8_name = path[5:] or name
        file_type = stat.S_IFMT(attributes >> 16) if system in _UNIX_SYSTEMS else 0
        entry = ZipEntry(
            name,
            utf8_name,
            stat.S_IFDIR if attributes & _DOS_DIRECTORY else file_type,
            method,
            crc,
            numbers[0],
            numbers[1],
            numbers[2],
        )
        if max(name_bytes, len(utf8_name or b"")) > MAX_NAME_BYTES:
            raise BadArchive(f"the path {entry.shown} has over {MAX_NAME_BYTES} bytes; ask the sender to shorten it")
        if flags & _ENCRYPTED_FLAGS:
            self._read_encryption(entry, fields.get(_AES_FIELD, b""))
        elif self._password and entry.size:  # anyone could have added it; programs do not encrypt empty entries
            raise BadArchive(f"{entry.shown} is not encrypted; ask the sender to encrypt it, or omit password=")
        if (method := entry.method) not in (_STORED, _DEFLATED, _DEFLATED_64):
            raise BadArchive(
                f"{entry.shown} is compressed with {_OTHER_METHODS.get(method, f'method {method}')}, "
                "which is not supported; ask the sender to use Deflate"
            )
        return entry, position + name_bytes + extra_bytes + comment_bytes

    def _read_encryption(self, entry: ZipEntry, field: bytes) -> None:
        if entry.method != _AES or len(field) < _AES_HEADER.size:
            raise BadArchive(
                f"{entry.shown} is encrypted with ZipCrypto or another unsupported method; ask the sender "
                "to use AES-256, as 7-Zip and WinZip offer it"
            )
        if not self._password:
            raise BadArchive(f"{entry.shown} is encrypted; set password=, then retry the event")
        version, strength, entry.method = _AES_HEADER.unpack_from(field)
        entry.salt_bytes = AES_KEY_BYTES.get(strength, 0) // 2
        if not 0 < entry.salt_bytes <= entry.packed_size - VERIFIER_BYTES - MAC_BYTES:
            raise _damaged(f"the header of {entry.shown} is wrong")
        if version == 2:  # AE-2 has only the authentication code
            entry.crc = None

    async def _read(self, offset: int, count: int) -> bytes:
        if offset + count > self._size:
            raise _damaged("it refers to data beyond its end")
        data = b""
        while len(data) < count:
            number, start = divmod(offset + len(data), CHUNK_SIZE)
            data += (await self._chunk(number))[start : start + count - len(data)]
        return data

    async def _chunk(self, number: int) -> bytes:
        """Keeps two chunks, so that a small entry can be read again without fetching anything."""
        if number not in self._recent:
            if self._stream is None or number != self._next:
                await self.aclose()
                self._stream = self._chunks(number)
            self._next = -1  # a cancellation ends the stream
            self._recent = {**dict(list(self._recent.items())[-1:]), number: await anext(self._stream)}
            self._next = number + 1
            await trio.lowlevel.checkpoint()
        return self._recent[number]


def too_many_entries(most: int) -> BadArchive:
    """Returns the error for an archive that exceeds the option `entries`."""
    return BadArchive(f"the archive has more than {most} files and directories; if that is expected, raise entries=")


def _fields(extra: bytes) -> dict[int, bytes]:
    fields = {}
    for _ in range(_MAX_FIELDS):
        if len(extra) < 4:
            break
        kind, size = struct.unpack_from("<HH", extra)
        fields[kind] = extra[4 : 4 + size]
        extra = extra[4 + size :]
    return fields
