"""Commands for retention policies, legal holds and the trash. Paths are "/USER/path" or "/:FOLDER/path".

A command that may need the approval of two keepers has the value {"done": bool}, which is False until the second one
has approved.
"""

from __future__ import annotations

from raftmft.core.command import FIFTH, SEVENTH, Command, command


@command(150, FIFTH)
class RetentionSet(Command):
    """Changes what is not None in the policy of a home or folder; 0 and "" switch off."""

    path: str
    expire_s: int | None = None
    archive: str | None = None
    versions: int | None = None
    trash_s: int | None = None
    max_kept_bytes: int | None = None
    write_once_s: int | None = None
    actor: str = ""


@command(151, FIFTH)
class RetentionTick(Command):
    """Lets time pass. Value: {"due": [up to `most` trees that need a step], "wait_ms": until one may}, and from
    feature level 7 on "full": [trees that keep more than their limit], if there are any.
    """

    most: int = 100


@command(152, FIFTH)
class RetentionStep(Command):
    """Does a bounded part of what is due in a tree. Value: {}."""

    tree: int


@command(153, FIFTH)
class HoldAdd(Command):
    """A legal hold on a file, or on a directory and all that is or comes below it. Value: {}."""

    name: str
    path: str
    reason: str = ""
    actor: str = ""


@command(154, FIFTH)
class HoldRelease(Command):
    """A keeper wants a hold to end."""

    name: str
    actor: str = ""


@command(155, FIFTH)
class KeepersSet(Command):
    """These are the keepers: accounts by name, admin tokens as "token:NAME"."""

    names: tuple[str, ...]
    actor: str = ""


@command(156, FIFTH)
class RequestCancel(Command):
    """What one keeper has asked for no longer waits for a second. Value: {}."""

    request: int
    actor: str = ""


@command(157, FIFTH)
class FileRestore(Command):
    """Publishes what is kept of a path anew: the latest, unless `version` says. Value: {"path", "version"}."""

    path: str
    version: int = 0
    to: str = ""
    overwrite: bool = False
    actor: str = ""


@command(182, SEVENTH)
class TrashEvict(Command):
    """Purges these versions from a tree's trash early, as long as it exceeds its size limit. Value: {}."""

    tree: int
    versions: tuple[int, ...]
