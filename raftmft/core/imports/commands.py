"""The commands of an import."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Command, Frees, Path, Verdict, command
from raftmft.core.manifest import EMPTY, Manifest


@command(610, RELEASE_0_4, Frees.NEVER)
class ImportStart(Command):
    """Audits a run that copies the directory `source` to `path` (/USER/path or /:FOLDER/path). Value: {}."""

    path: str
    source: str
    actor: str = ""


@command(611, RELEASE_0_4, Frees.RARELY)
class ImportEntry(Command):
    """Imports one file, directory or link. Value: {"result": see handlers.py}, or {"refused": an inspector's reason}.

    Each file has a log entry of its own, because its inode and its version are a Raft index that nothing else shares.
    `stamp` changes whenever the source does (stamps.py). With `restores`, an entry that was deleted in the cluster
    is imported again. If the command `has_content`, that is either in `stored`, as for PutFile, or was stored in the
    epoch `placement`.
    """

    tree: int
    path: Path
    kind: int
    mode: int
    atime: int
    mtime: int
    stamp: str
    size: int = 0
    digest: str = ""
    target: bytes = b""
    restores: bool = False
    actor: str = ""
    has_content: bool = False
    manifest: Manifest = EMPTY
    stored: bytes = b""
    placement: int | None = None
    verdict: Verdict = Verdict()


@command(612, RELEASE_0_5)
class ImportRemove(Command):
    """Removes imported entries in the given order. Each is a path with the stamp that its record must still have.

    Value: {"results": a result and its reason for each; see removal.py}.
    """

    tree: int
    entries: tuple[tuple[Path, str], ...]
    actor: str = ""
