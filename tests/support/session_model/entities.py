"""What the model is made of: files as byte strings, directories as dicts, sessions, uploads, partials, handles."""

from __future__ import annotations

from dataclasses import dataclass, field

EOF = 1
NO_SUCH_FILE = 2
PERMISSION_DENIED = 3
FAILURE = 4
BAD_MESSAGE = 5
READ = 1
WRITE = 2
APPEND = 4
CREAT = 8
TRUNC = 16
EXCL = 32


class Denied(Exception):
    """A status other than OK."""

    def __init__(self, code: int, why: str) -> None:
        super().__init__(why)
        self.code = code


@dataclass(frozen=True)
class Unfinished:
    """An overwrite that ended unpublished. `first` is how its content began, or None if that depends on timing."""

    is_certain: bool = False
    hides_size: bool = False
    first: bytes | None = None


@dataclass
class Reported:
    """A size that a session was told. Unless it `is_certain`, the server may have forgotten that."""

    size: int
    is_partial: bool = False
    is_hidden: bool = False
    may_be_old: bool = False
    is_certain: bool = True


@dataclass
class Guard:
    """What the first write of an upload is checked against."""

    left: Unfinished | None = None
    reported: Reported | None = None
    has_listed: bool = False
    was_denied_size: bool = False
    is_emptied: bool = False

    @property
    def expects_empty(self) -> bool:
        """Whether the client got an error in place of the size."""
        return self.was_denied_size or bool(self.reported and self.reported.is_hidden)


@dataclass(eq=False)
class File:
    """A published file. `version` grows with each publish; `mtime` is None when only a clock knows it."""

    data: bytes
    mode: int
    mtime: int | None = None
    version: int = 0
    names: int = 1
    unfinished: dict[tuple[Dir, str], Unfinished] = field(default_factory=dict)


@dataclass(eq=False)
class Dir:
    """A directory; `is_there` until it is removed."""

    names: dict[str, File | Dir] = field(default_factory=dict)
    is_there: bool = True
    attempted: set[str] = field(default_factory=set)
    """The names that may be guarded, whichever file has them."""


@dataclass(eq=False)
class Session:
    """One session of a user."""

    user: str
    reported: dict[str, Reported] = field(default_factory=dict)
    has_listed: bool = False


@dataclass(eq=False)
class Upload:
    """What was opened to write: bound to `file`, or to a directory and a name where nothing was published."""

    number: int
    session: Session
    home: Dir
    directory: Dir
    name: str
    file: File | None
    base: int
    flags: int
    mode: int
    data: bytearray
    mask: bytearray
    """1 for each byte that was written, or came with a partial: the prefix is what has no 0 before it."""
    joins: int = 0
    """How many handles came after the first."""
    is_live: bool = True
    """Not yet published, given up, taken over or removed."""
    is_removed: bool = False
    """Its own session removed it."""
    is_closed: bool = False
    """By its owner. Other handles of its session may go on reading."""
    failure: int = 0
    is_told: bool = False
    """Its session knows of its failure."""
    is_changed: bool = False
    appended_from: int | None = None
    saved: int = 0
    """Where the prefix ended at the last checkpoint."""
    is_unsaved: bool = False
    """Changed since that."""
    attrs: dict[str, int] = field(default_factory=dict)
    guard: Guard | None = None
    replaces: bool = False
    """Whether it leaves an Unfinished, with `hides_size` and `first`, unless it is published."""
    hides_size: bool = False
    first: bytes | None = b""
    is_contested: bool = False
    """Whether the cluster may have no record of it, usually because of another upload of the file."""
    has_restarted: bool = False
    appends_to_partial: bool = False

    @property
    def place(self) -> tuple[Dir, str]:
        """The directory and the name."""
        return self.directory, self.name

    @property
    def prefix(self) -> int:
        """How many bytes were written from the start without a gap."""
        gap = self.mask.find(0)
        return len(self.mask) if gap < 0 else gap

    @property
    def appends(self) -> bool:
        """On a partial the offset counts, even with APPEND, unless the client knew the size and began at 0."""
        return bool(self.flags & APPEND) and (self.file is not None or self.appends_to_partial)


@dataclass(eq=False)
class Partial:
    """A durable prefix. `owner` is the live upload it is of; `begun` the number of the last one that it was of."""

    owner: Upload | None
    begun: int
    data: bytes
    mode: int


@dataclass(eq=False)
class Handle:
    """An open file: an upload (which its owner's CLOSE ends), or a published version as it was when opened."""

    session: Session
    upload: Upload | None = None
    file: File | None = None
    data: bytes = b""
    mode: int = 0
    mtime: int | None = None
    can_read: bool = True
    can_write: bool = False
    is_owner: bool = False
    opened: int = 0
    written: int = -1
    """How many handles had joined the upload when it was opened, and when it last changed something; -1: nothing that
    is not published.
    """
    real: bytes = b""


@dataclass(frozen=True)
class Stat:
    """What STAT tells, as far as it is the contract's business. `size` is None for a directory."""

    size: int | None
    mode: int
    mtime: int | None = None


@dataclass(frozen=True)
class Spot:
    """Where a path leads: `node` may be None."""

    directory: Dir
    name: str
    node: File | Dir | None
    chain: tuple[Dir, ...]
