"""Checks that the content of a retained version still exists before it is restored (node/chunks/presence.py)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from raftmft.cluster.walks import Walk
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import EMPTY
from raftmft.core.outcome import Code, Rejection
from raftmft.core.retention.commands import FileRestore
from raftmft.core.retention.trash import recall_of
from raftmft.errors import RaftmftError
from raftmft.node.chunks.presence import ContentLost, ContentUnreachable, Presence
from raftmft.node.runtime.errors import Rejected
from raftmft.text.display import clipped

MAX_CANDIDATES = 1000
"""The number of retained versions of one path that are read at a time."""


async def checked_restore(machine: Machine, presence: Presence, command: FileRestore) -> FileRestore:
    """Returns the command with the version that was checked, so that no other one is restored.

    Call it after a barrier. Raises Rejected, or as Presence.require does.
    """
    version = await _version_to_restore(machine, command)
    if version is None:
        return command
    if not command.version and (recall := recall_of(machine.namespace, version)):
        actor, reason = recall
        why = f" ({reason})" if reason else ""
        raise Rejected(
            Code.CONFLICT,
            f"{actor} has taken the latest content of {clipped(command.path)} away from its users{why}; to restore "
            f"it all the same, add --version {version}, or see raftmft file versions",
        )
    await presence.require(machine.browser.kept_content(version), f"version {version} of {command.path}")
    return replace(command, version=version)


async def unavailable(machine: Machine, presence: Presence, commands: Sequence[FileRestore]) -> dict[int, RaftmftError]:
    """Maps the positions of commands with a version to what Presence.require raises for it, if anything.

    The members are first asked about all of them together. The check ends at content that is only unreachable.
    """
    contents = [machine.retention.trash_store.content_of(command.version) or EMPTY for command in commands]
    has_gaps = True
    with suppress(ContentUnreachable):
        has_gaps = bool(await presence.lost([one for content in contents for one in content.id_list()], "the trash"))
    errors: dict[int, RaftmftError] = {}
    for position, (command, content) in enumerate(zip(commands, contents, strict=True)):
        try:
            if has_gaps or content.depth:
                await presence.require(content, f"version {command.version} of {command.path}")
        except ContentLost as error:
            errors[position] = error
        except ContentUnreachable as error:
            return errors | dict.fromkeys(range(position, len(commands)), error)
    return errors


async def _version_to_restore(machine: Machine, command: FileRestore) -> int | None:
    """The requested version, or else the one that was removed or replaced last; None if it is not kept."""
    candidates = []
    after = -1 << 63
    while page := machine.retention.trash_store.kept(command.path, trash=False, after=after, limit=MAX_CANDIDATES):
        if isinstance(page, Rejection):
            return None
        candidates += [
            (row["at"], row["version"]) async for row in Walk().over(page) if command.version in (0, row["version"])
        ]
        after = page[-1]["version"]
    return max(candidates)[1] if candidates else None
