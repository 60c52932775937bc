"""Checks for the admin commands that reuse stored content by reference: release and retry.

The state machine does not know which chunks exist, so the node checks before it proposes (node/chunks/presence.py).
Whatever else is wrong with a command is left for the state machine to reject.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.events import Event
from raftmft.features.rules.attempt import content_for_retry
from raftmft.node.chunks.presence import ContentLost, ContentUnreachable, Presence

Unavailable = ContentLost | ContentUnreachable


class ReuseChecks:
    """Call the methods after a barrier. They raise as Presence.require does, unless they say otherwise."""

    def __init__(self, machine: Machine, presence: Presence) -> None:
        self._machine = machine
        self._presence = presence

    async def release(self, number: int) -> None:
        """Checks the content of a file that is pending inspection."""
        if (row := self._machine.inspection.pending.get(number)) is not None:
            await self._presence.require(row.publish.manifest, f"pending file {number}")

    async def retry(self, events: Sequence[Event]) -> tuple[tuple[int, ...], list[Unavailable]]:
        """Returns the ids of the events that can be retried, and an error for each of the others."""
        ids = []
        errors = list[Unavailable]()
        for event, content in [(event, content_for_retry(self._machine, event)) for event in events]:
            try:
                await self._presence.require(content, f"event {event.id}")
            except (ContentLost, ContentUnreachable) as error:
                errors.append(error)
            else:
                ids.append(event.id)
        return tuple(ids), errors
