"""File attributes on the wire (draft-ietf-secsh-filexfer-02, section 5)."""

from __future__ import annotations

import struct

from raftmft.files.attrs import FileAttrs

SIZE = 0x1
UIDGID = 0x2
PERMISSIONS = 0x4
ACMODTIME = 0x8
_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")
_PAIR = struct.Struct(">II")
_FULL = struct.Struct(">IQIIIII")
_ALL = SIZE | UIDGID | PERMISSIONS | ACMODTIME


def decode_attrs(data: memoryview, offset: int) -> FileAttrs:
    """Decodes the attributes at `offset`, ignoring extended ones. Raises struct.error if they are truncated."""
    (flags,) = _U32.unpack_from(data, offset)
    offset += 4
    attrs = FileAttrs()
    if flags & SIZE:
        (attrs.size,) = _U64.unpack_from(data, offset)
        offset += 8
    if flags & UIDGID:
        attrs.uid, attrs.gid = _PAIR.unpack_from(data, offset)
        offset += 8
    if flags & PERMISSIONS:
        (attrs.mode,) = _U32.unpack_from(data, offset)
        offset += 4
    if flags & ACMODTIME:
        attrs.atime, attrs.mtime = _PAIR.unpack_from(data, offset)
    return attrs


def encode_attrs(attrs: FileAttrs) -> bytes:
    """Encodes attributes. Values that do not fit into a 32-bit field are clamped."""
    if None not in (attrs.size, attrs.uid, attrs.gid, attrs.mode, attrs.atime, attrs.mtime):
        try:
            return _FULL.pack(_ALL, attrs.size, attrs.uid, attrs.gid, attrs.mode, attrs.atime, attrs.mtime)
        except struct.error:
            return _FULL.pack(
                _ALL,
                attrs.size,
                _u32(attrs.uid),
                _u32(attrs.gid),
                _u32(attrs.mode),
                _u32(attrs.atime),
                _u32(attrs.mtime),
            )
    flags = 0
    parts = []
    if attrs.size is not None:
        flags |= SIZE
        parts.append(_U64.pack(attrs.size))
    if attrs.uid is not None and attrs.gid is not None:
        flags |= UIDGID
        parts.append(_PAIR.pack(_u32(attrs.uid), _u32(attrs.gid)))
    if attrs.mode is not None:
        flags |= PERMISSIONS
        parts.append(_U32.pack(_u32(attrs.mode)))
    if attrs.atime is not None and attrs.mtime is not None:
        flags |= ACMODTIME
        parts.append(_PAIR.pack(_u32(attrs.atime), _u32(attrs.mtime)))
    return _U32.pack(flags) + b"".join(parts)


def _u32(value: int | None) -> int:
    return min(max(value or 0, 0), 0xFFFFFFFF)
