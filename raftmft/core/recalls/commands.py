"""The steps of `file remove`, `file move` and `file erase`. Paths are "/USER/path" or "/:FOLDER/path"."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7, Command, Verdict, command

ERASED_FILE = "erased"
RECALLED_FILE = "recalled"
UNFINISHED_FILE = "unfinished"


@command(985, RELEASE_0_5)
class FileRecall(Command):
    """Puts a file into the trash, hidden from users, if it still is `inode` at `version`. If `inode` is 0, it hides
    that kept version instead. With `to`, the content becomes a new file there, which must be in the tree `to_tree`.

    Value: {"sessions": the ended ones, "events": the stopped ones, "again": whether the file is still in place because
    there were too many of those}, or {"refused": the reason} for a negative `verdict`.
    """

    path: str
    inode: int
    version: int
    to: str = ""
    to_tree: int = 0
    keep_events: bool = False
    reason: str = ""
    actor: str = ""
    verdict: Verdict = Verdict()


@command(986, RELEASE_0_5)
class DirectoryRecall(Command):
    """Removes a directory unless it is still in use, and creates `to` if that is given. Value: {"removed": bool}."""

    path: str
    inode: int
    to: str = ""
    to_tree: int = 0
    reason: str = ""
    actor: str = ""


@command(1320, RELEASE_0_7)
class FileErase(Command):
    """Erases a file, link or directory if it still is `inode` at `version`, but not its versions. If `inode` is 0, it
    erases that row of `kept` instead, whose own path `path` must be.

    Value: like that of FileRecall or DirectoryRecall.
    """

    path: str
    inode: int
    version: int
    reason: str = ""
    actor: str = ""


@command(1321, RELEASE_0_7)
class PathErase(Command):
    """Erases the unfinished uploads to a path, and excludes the past at and below it from restores. It also ends the
    events and downloads of a `version` that no file there has any more. Value: like that of FileRecall.
    """

    path: str
    version: int = 0
    reason: str = ""
    actor: str = ""


@command(1322, RELEASE_0_7)
class RemovalRepeat(Command):
    """Repeats an erasure or a recall in a restored cluster. It takes all of its steps at once, because the journal is
    written before any outcome is known. `what` is ERASED_FILE, RECALLED_FILE or UNFINISHED_FILE. Value: {}.
    """

    what: str
    path: str
    inode: int = 0
    version: int = 0
    reason: str = ""
    actor: str = ""
