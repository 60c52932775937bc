"""The commands after which a node may have to disconnect sessions (node/workers/evictions.py)."""

from __future__ import annotations

from raftmft.core import commands as c
from raftmft.core.command import WEB_ACCESS

MAY_END_SESSIONS = (
    c.Arrange,
    c.BanAdd,
    c.ConfigSet,
    c.PlanStep,
    c.SessionKill,
    c.UserSet,
    c.UserTotp,
    *(kind for kind in c.COMMANDS.values() if kind.feature_level >= WEB_ACCESS),
)
"""From level 11, "sessions" in the value of any command has the ids of the sessions that it has ended."""
