"""Decides whether a snapshot is good although it lacks chunks.

That is so if no current file needs them, and if every member has confirmed that it has no copy. No later run could then
do better, and failing all of them would stop prunes and hide real failures. A snapshot still lists such chunks, so a
prune keeps any copy that the target has.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

from raftmft.immutable import immutable
from raftmft.node.chunks.presence import ContentUnreachable, Presence
from raftmft.text.display import clipped

MAX_EXAMPLES = 5
MAX_EXAMPLE_CHARS = 300


@immutable
class LossCheck:
    """`describe` returns a description of one reference to each of some chunks."""

    presence: Presence
    describe: Callable[[Sequence[bytes]], Awaitable[Mapping[bytes, str]]]

    async def confirm(self, ids: Sequence[bytes]) -> list[str] | None:
        """Returns examples of what the chunks belong to if all are lost, or None if any member has or may have one."""
        try:
            if len(await self.presence.lost(ids, "the snapshot")) < len(set(ids)):
                return None
        except ContentUnreachable:
            return None
        samples = ids[:: -(-len(ids) // MAX_EXAMPLES)]
        return sorted({clipped(text, MAX_EXAMPLE_CHARS) for text in (await self.describe(samples)).values()})
