"""Commands for retention policies, legal holds and the trash. Paths are "/USER/path" or "/:FOLDER/path".

A command that may need the approval of two keepers has the value {"done": bool}, which is False until the second one
has approved.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmft.core.command import (
    AUTOMATION,
    FULL_BACKUPS,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_7,
    SAFE_TRASH,
    Command,
    Frees,
    InPlan,
    Verdict,
    command,
)
from raftmft.core.manifest import Manifest
from raftmft.immutable import immutable


@command(150, AUTOMATION, in_plan=InPlan.ALONE)
class RetentionSet(Command):
    """Changes the policy of a home or folder. None leaves a setting unchanged, and 0 or "" turns it off."""

    path: str
    expire_s: int | None = None
    archive: str | None = None
    versions: int | None = None
    trash_s: int | None = None
    max_kept_bytes: int | None = None
    write_once_s: int | None = None
    actor: str = ""


@command(415, RELEASE_0_4, Frees.NEVER)
class RetentionCheck(Command):
    """Advances the retention clock and examines up to 100 trees.

    Value: {"waits": [[tree, the milliseconds until it may need a RetentionStep]], "full": [trees whose kept content
    exceeds their limit]}. Trees without a policy are omitted.
    """

    trees: tuple[int, ...]


@command(152, AUTOMATION)
class RetentionStep(Command):
    """Performs a bounded part of the work that is due in a tree. Value: {}."""

    tree: int


@command(1013, RELEASE_0_5, Frees.NEVER)
class DefaultTrashStep(Command):
    """Applies a changed default trash to the next homes and folders, if any are left. Value: {}."""


@command(153, AUTOMATION)
class HoldAdd(Command):
    """Places a legal hold on a file, or on a directory and everything that is in it or is added later. Value: {}."""

    name: str
    path: str
    reason: str = ""
    actor: str = ""


@command(154, AUTOMATION)
class HoldRelease(Command):
    """Requests or approves the release of a legal hold, as one keeper."""

    name: str
    actor: str = ""


@command(155, AUTOMATION)
class KeepersSet(Command):
    """Replaces the list of keepers. Accounts are given by name, and admin tokens as "token:NAME"."""

    names: tuple[str, ...]
    actor: str = ""


@command(156, AUTOMATION)
class RequestCancel(Command):
    """Cancels a request that is waiting for a second keeper. Value: {}."""

    request: int
    actor: str = ""


@command(157, AUTOMATION)
class FileRestore(Command):
    """Publishes kept content of a path again: `version`, or the latest if that is 0. Value: {"path", "version"}."""

    path: str
    version: int = 0
    to: str = ""
    overwrite: bool = False
    actor: str = ""


@command(182, SAFE_TRASH)
class TrashEvict(Command):
    """Purges these versions from a tree's trash early, as long as the tree exceeds its size limit. Value: {}."""

    tree: int
    versions: tuple[int, ...]


@command(1310, RELEASE_0_7)
class TrashGiveWay(Command):
    """Purges up to 100 versions from the default trash early, because a member needs the space. Value: {}."""

    versions: tuple[int, ...]


@command(216, FULL_BACKUPS)
class RestoreRecord(Command):
    """Audits the start or the end of a restore to a point in time. Value: {}.

    It also suspends the purging of trash in up to two trees (`pin`), or ends that suspension (`unpin`).
    """

    text: str
    pin: tuple[int, ...] = ()
    unpin: tuple[int, ...] = ()
    actor: str = ""


@command(217, FULL_BACKUPS)
class RestorePut(Command):
    """Puts a file, directory or link at `path`, in place of `inode` at `inode_version`, or of nothing if that is 0.

    `origin` is the path that the entry had, and `version` the version that its content had there, or 0. The content is
    either still referenced under the version `reference`, or was stored in the epoch `placement`. `may_destroy` allows
    replacing a file that retention does not keep. Value: {}, or {"refused": the reason} for a negative `verdict`.
    """

    tree: int
    path: str
    origin: str
    kind: int
    mode: int
    mtime: int
    maker: int
    content: Manifest | None = None
    digest: str = ""
    target: bytes = b""
    version: int = 0
    reference: int = 0
    placement: int = 0
    inode: int = 0
    inode_version: int = 0
    is_attributes_only: bool = False
    may_destroy: bool = False
    verdict: Verdict = Verdict()
    source: str = ""
    actor: str = ""


@immutable
class Provenance:
    """Identifies an entry of a snapshot or a history to the record of exclusions (erasure/exclusions.py).

    The entry was at `path` in a tree of this `origin` at `time_ms`. `inodes` lead from the tree's root to the entry, if
    they are known. `content` is from `content_key`, or "" for a directory or link.
    """

    origin: int
    path: str
    time_ms: int
    inodes: tuple[int, ...] = ()
    version: int = 0
    content: str = ""
    size: int = 0
    mtime: int = 0

    @classmethod
    def of(cls, values: Sequence[Any]) -> Provenance:
        """Reverses `astuple`, also if the tuples have become lists."""
        origin, path, time_ms, inodes, *identity = values
        return cls(origin, path, time_ms, tuple(inodes), *identity)


@command(1340, RELEASE_0_7)
class CheckedRestorePut(RestorePut):
    """Like RestorePut, but refused if the entry has been erased or recalled since the restore was planned."""

    provenance: Provenance = Provenance(0, "", 0)


@command(218, FULL_BACKUPS)
class RestoreRemove(Command):
    """Removes a file, link or empty directory, if it still is `inode` at `inode_version`. Value: {}.

    `may_destroy` allows removing a file or link from a tree that has no trash.
    """

    tree: int
    path: str
    inode: int
    inode_version: int
    may_destroy: bool = False
    source: str = ""
    actor: str = ""


@command(183, RELEASE_0_4)
class KeptDrop(Command):
    """Removes a version or trash entry whose `content` the proposer has found to be lost. Value: {"path"}."""

    version: int
    content: Manifest
    actor: str = ""
