"""Recognizes the CLOSE with which lftp 4.9 ends a resumed upload too early.

If lftp loses its connection after it has read the end of its file, its retry sends only one buffer, sets that size, and
closes the file. It sends the rest after a timeout. Publishing at that CLOSE would deliver a truncated file, so the
upload is suspended and the channel ends instead. lftp then reconnects and resumes. If the file was in fact complete,
that costs one connection.
"""

from __future__ import annotations

from raftmft.files.attrs import FileAttrs
from raftmft.files.handles import Handle, WriteHandle

BUFFER_SIZES = frozenset((256 - write_kib) << 10 for write_kib in (4, 8, 16, 32, 64))
"""The buffer lacks one WRITE, whose size is lftp's setting sftp:size-write."""


class ClosedEarly(Exception):
    """The channel must end without a reply to this request."""


def precedes_early_close(handle: Handle, attrs: FileAttrs) -> bool:
    """Returns whether an FSETSTAT is lftp's last request before such a CLOSE."""
    return (
        isinstance(handle, WriteHandle)
        and handle.retried_at is not None
        and attrs.mode is None
        and attrs.size is not None
        and attrs.size - handle.retried_at in BUFFER_SIZES
    )
