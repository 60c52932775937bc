"""Sends `raftmft gc` requests to members over the control links, and answers them for this member."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from raftmft.cluster.links import PeerLinks
from raftmft.node.chunks.count_audit import CountAudit
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.asking import MemberRequest

OPERATION = "gc.control"
STATUS = "status"
AUDIT = "audit"
CANCEL = "cancel"
REBUILD = "rebuild"
STATUS_LIMIT_S = 3.0
ACTION_LIMIT_S = 8.0


class GcControl:
    """Reports and manages garbage collection."""

    def __init__(self, me: str, links: PeerLinks, counts: ReferenceCounts, audit: CountAudit, sweeper: Sweeper) -> None:
        self._counts = counts
        self._audit = audit
        self._sweeper = sweeper
        self._actions = {STATUS: None, AUDIT: audit.begin, CANCEL: audit.cancel, REBUILD: audit.rebuild}
        self._request = MemberRequest(me, links, OPERATION, self._answer)

    def numbers(self) -> dict[str, float]:
        """Returns this member's metrics."""
        length, oldest_ms = self._counts.queue
        return {
            "deletion_queue_length": length,
            "gc_disagreements": self._audit.report.disagreements,
            "deletion_queue_age_seconds": max(0, now_ms() - oldest_ms) // 1000 if oldest_ms else 0,
        }

    async def ask(self, action: str, members: Collection[str]) -> dict[str, Any]:
        """Performs the action on these members. Returns the status of each, or the text of its error."""
        limit_s = STATUS_LIMIT_S if action == STATUS else ACTION_LIMIT_S
        return await self._request.ask_all(members, {"action": action}, limit_s)

    async def _answer(self, _: str, args: dict[str, Any]) -> dict[str, object]:
        if (action := self._actions[args["action"]]) is not None:
            await action()
        counts = self._counts
        audit = self._audit
        numbers = self.numbers()
        state = "ok"
        counted = 0
        problem = self._sweeper.last_error
        if counts.obstacle:
            state = "sweeping"
            problem = "; ".join(filter(None, [counts.obstacle, problem]))
        elif counts.is_building:
            state = "building"
            counted = counts.counted
        elif audit.report.is_wanted and not audit.last_error:
            state = "auditing"
            counted = audit.counted
        elif self._sweeper.is_paused:
            state = "paused"
            problem = "the restored cluster is paused; see raftmft status"
        elif problem:
            state = "waiting"
        elif audit.report.is_wanted:
            state = "waiting"
            problem = audit.last_error
        return {
            "state": state,
            "queued": numbers["deletion_queue_length"],
            "counted": counted,
            "queue_age_s": numbers["deletion_queue_age_seconds"],
            "deleted_bytes": self._sweeper.dropped_bytes,
            "audited_ms": audit.report.audited_ms,
            "disagreements": audit.report.disagreements,
            "problem": audit.report.problem or problem,
        }
