"""What the file services and restores need of the inspection of uploads (features/rules/inspection.py)."""

from __future__ import annotations

from typing import Protocol

from raftmft.core.command import Verdict
from raftmft.core.commands import Path
from raftmft.core.inspection.scope import Case


class Inspector(Protocol):
    """Supplies the verdicts on uploads."""

    async def verdict(self, case: Case) -> Verdict:
        """Returns the verdict within the sum of the inspectors' timeouts. Raises RaftmftError if too many wait."""

    async def judge(self, case: Case) -> Verdict:
        """Returns the verdict for work that no client waits for, however long the inspectors' queue is."""

    def is_pending(self, user: str, path: Path) -> bool:
        """Returns whether the user's file at this path awaits its verdict."""

    async def settled(self, user: str, path: Path) -> None:
        """Waits briefly for the verdict on the user's pending file."""
