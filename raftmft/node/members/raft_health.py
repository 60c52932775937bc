"""Applies the members' health to Raft. Only timing and the choice of the leader depend on it, so safety does not."""

from __future__ import annotations

from raftmft.coordination.health import Assessment
from raftmft.raft.base import LEADER
from raftmft.raft.replica import Replica

GRACE_PAUSES = 10
"""Under overload, a connected member may be silent for this many of the measured pauses."""
MAX_GRACE_S = 1.8
"""The limit of that silence. It leaves time to replace a silently failed leader within the 3 s of docs/contract.md."""


def apply_health(replica: Replica, assessment: Assessment) -> None:
    """Passes an assessment to the engine. A leader that is not working makes one attempt to hand over.

    It may be called during a sync, and needs no disk.
    """
    engine = replica.engine
    engine.avoided = assessment.avoided
    engine.vote_s = assessment.vote_s
    engine.set_grace(min(MAX_GRACE_S, GRACE_PAUSES * assessment.pause_s))
    # Without a working majority, a successor would have to wait for this member too.
    if engine.state() == LEADER and replica.member in assessment.avoided and assessment.has_working_majority:
        replica.pause_appending()
        engine.hand_over()
