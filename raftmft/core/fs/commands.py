"""Commands that read and change files and directories."""

from __future__ import annotations

from dataclasses import field

from raftmft.core.command import FIRST, SIXTH, Attrs, Command, Path, command
from raftmft.core.manifest import Manifest


@command(30, FIRST)
class OpenRead(Command):
    """Resolves and audits an open to read. Value: {"open": int, "file": int, "version": int, "size": int,
    "depth": int, "ids": bytes, "digest": str, "attrs": {...as namespace.Entry...}}.
    """

    session: int
    path: Path


@command(36, FIRST)
class RecordOpens(Command):
    """Opens to read that `member` answered before they were committed (audit.opens relaxed), oldest first: (number,
    session, user, address, file, version, path, size, digest, at) each. `number` counts the member's such opens and
    makes them recorded once; `at` is the Raft index of the state that was read. `reads_from`: those that are still to
    come read no older state than this. Value: {}.
    """

    member: str
    opens: tuple[tuple[int, int, str, str, int, int, str, int, str, int], ...]
    reads_from: int


@command(31, FIRST)
class ReadEnd(Command):
    """Ends of reads, in a batch: (session, open, bytes_read, digest_ok) each. Audited. Value: {}."""

    ends: tuple[tuple[int, int, int, bool], ...]


@command(172, SIXTH)
class ReadReport(Command):
    """Ends of reads, in a batch: (session, open, bytes sent, file size, ending, byte ranges sent) each. Endings and
    ranges are as in downloads.py. Audited. Value: {}.
    """

    ends: tuple[tuple[int, int, int, int, str, tuple[tuple[int, int], ...]], ...]


@command(32, FIRST)
class BeginUpload(Command):
    """Opens a name to write (docs/contract.md, "What each session sees of a name"). Value: {"upload": int, "file": int
    (0 if new), "version": int (base, 0 if none), "size", "depth", "ids" (the content to continue from: base version or
    partial; empty after truncate), "partial": bool, "digest": str, "placement": int, "mode": int}, and "revoked": the
    live upload that a partial was taken over from, if there was one; "most": its largest size, if it has one.
    """

    session: int
    path: Path
    create: bool = True
    truncate: bool = False
    exclusive: bool = False
    append: bool = False
    mode: int | None = None


@command(33, FIRST)
class Checkpoint(Command):
    """The upload's durable prefix, kept as a partial if it ends unpublished. Value: {}."""

    session: int
    upload: int
    manifest: Manifest
    placement: int


@command(34, FIRST)
class Publish(Command):
    """The upload is whole: every chunk is on its write quorum. `base` is the version that the content continues, if it
    is not the one that the upload began with (APPEND only). With `goes_on` the upload stays live and continues the
    version that it now is: its session has more handles on it. Value: {"file": int, "version": int, "mtime": int}.
    """

    session: int
    upload: int
    manifest: Manifest
    placement: int
    digest: str = ""
    attrs: Attrs = field(default_factory=Attrs)
    base: int = 0
    goes_on: bool = False


@command(35, FIRST)
class EndUpload(Command):
    """The upload ends unpublished; `keep` leaves the last checkpoint as a partial. Value: {}."""

    session: int
    upload: int
    keep: bool = True


@command(40, FIRST)
class Mkdir(Command):
    """Makes a directory. Value: {}."""

    session: int
    path: Path
    mode: int | None = None


@command(41, FIRST)
class Rmdir(Command):
    """Removes an empty directory. Value: {}."""

    session: int
    path: Path


@command(42, FIRST)
class Remove(Command):
    """Removes a file's name, and the user's partial of that name. Value: {"uploads": [ids that were revoked]}."""

    session: int
    path: Path


@command(43, FIRST)
class Rename(Command):
    """Renames. `replace` is posix-rename@openssh.com: an existing target is replaced atomically. Value: {}."""

    session: int
    source: Path
    target: Path
    replace: bool = False


@command(44, FIRST)
class SetStat(Command):
    """Sets attributes of a name, or of an open file by its id if `file` is not 0. A size other than the present one is
    an upload's business and is Rejected(INVALID) here. Without `follow` a symbolic link is changed itself. Value: {}.
    """

    session: int
    path: Path
    attrs: Attrs
    file: int = 0
    follow: bool = True


@command(45, FIRST)
class Symlink(Command):
    """Makes a symbolic link. `target` is kept as it is: nothing need be there. Value: {}."""

    session: int
    path: Path
    target: bytes


@command(46, FIRST)
class Link(Command):
    """Gives a published file one more name (hardlink@openssh.com). Value: {}."""

    session: int
    source: Path
    target: Path


@command(47, FIRST)
class CopyData(Command):
    """Copies `size` bytes from a file that the session has open to read into one of its uploads (copy-data). `content`
    is the version that was opened; its chunks are kept until the upload ends. Value: {"version": of it}.
    """

    session: int
    upload: int
    open: int
    content: Manifest
    size: int
