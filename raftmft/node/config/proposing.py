"""Proposes changes of the configuration as one log entry. For long lists, see plans.py."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from raftmft.core.identity.access.fields import (
    Change,
    encode,
)
from raftmft.core.identity.commands import Arrange, Stage
from raftmft.core.identity.staging import PART_BYTES
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected

LONG_LIMIT_S = 30.0


async def arrange(epoch: Epoch, changes: Sequence[Change], actor: str) -> dict[str, Any]:
    """Commits the changes and returns the value of the `Arrange` command. Raises as `Epoch.value`.

    If this is cancelled, the parts that it has staged are cleaned up later.
    """
    data = encode(changes)
    *parts, rest = (data[at : at + PART_BYTES] for at in range(0, len(data), PART_BYTES))
    if not parts:
        return await epoch.value(Arrange(rest, actor))
    plan = secrets.token_hex(16)
    try:
        try:
            for number, part in enumerate(parts):
                await epoch.value(Stage(plan, number, part))
        except OutcomeUnknown:
            raise NotApplied("the cluster did not accept the changes in time; nothing was changed, try again") from None
        return await epoch.value(Arrange(rest, actor, plan, len(parts)), timeout_s=LONG_LIMIT_S)
    except Rejected, NotApplied:
        with suppress(RaftmftError):
            await epoch.execute(Stage(plan))
        raise
