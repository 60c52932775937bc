"""A worker's messages about files that are open for reading."""

from raftmft.core.command import Path
from raftmft.core.manifest import Manifest
from raftmft.immutable import unchanging
from raftmft.wire.worker.chunks import Place
from raftmft.wire.worker.message import Notification, WorkerRequest, message
from raftmft.wire.worker.names import Entry


@unchanging
class Opened:
    """A published version of a file. Its content is kept until the read ends."""

    open: int
    """Identifies this open within its session."""
    file: int
    version: int
    entry: Entry
    content: Manifest
    places: list[Place | None]
    """One for each id in `content`."""
    digest: str
    """The BLAKE3 digest in hex, or "" if it is not known."""
    digests: dict[str, str]
    """The digests that workers have computed, in hex, by algorithm."""
    checksum_only: bool = False
    """The session may compute checksums of the file but not download it."""


@message("fs.open")
class OpenFile(WorkerRequest[Opened]):
    """Opens a file for reading. With `checksum`, a sender may open its fresh upload without the right to read."""

    session: int
    path: Path
    checksum: bool = False


@message("read.end")
class ReadEnded(Notification):
    """Reports that a file was closed. `ending` is one of core/fs/downloads.py's ENDINGS."""

    session: int
    open: int
    sent: int
    size: int
    ending: str
    ranges: tuple[tuple[int, int], ...]
    """The start and end of the byte ranges that were sent."""


@message("digest.told")
class DigestComputed(Notification):
    """Reports the digest of a whole file in hex, so that it need not be computed again."""

    session: int
    file: int
    version: int
    algorithm: str
    digest: str
