"""Other timeouts for end-to-end tests: longer ones for failure detection, shorter ones for commands that give up."""

from __future__ import annotations

import subprocess
from typing import Any

from tests.support import tiers
from tests.support.cluster.injection import Timings
from tests.support.suite import forked

STEADY_LEADER: Timings = {
    "raft.timing.RaftTiming.election_min_s": 2.0,
    "raft.timing.RaftTiming.election_max_s": 3.0,
    "raft.timing.RaftTiming.step_down_s": 2.9,
}
"""For tests that compare terms and kill no leader: a pause of a busy machine causes no election."""
STEADY_GOSSIP: Timings = {"coordination.swim.SwimTiming.suspicion_s": 30.0}
"""For tests in which no member fails: a pause of a busy machine declares nobody dead."""
STEADY_COPIES: Timings = {
    **STEADY_GOSSIP,
    "cluster.replicator.PutTimings.chain_patience_s": 30.0,
    "cluster.replicator.PutTimings.stall_s": 30.0,
    "cluster.repairer.SETTLE_S": 10.0,
}
"""For tests that count copies. If a member pauses, a chunk that it should forward is also sent directly, and a chunk
that is on its way to it is also fetched by its repairer. Both copies are then stored.
"""


def run_with(timings: Timings, *words: Any) -> subprocess.CompletedProcess[bytes]:
    """Runs a raftmft command, also `node`, to its end. The timing soak uses the production timings."""
    changes = [f"injection.set_timing({path!r}, {value})" for path, value in timings.items() if not tiers.IS_TIMED]
    return run_after("\n".join(["from tests.support.cluster import injection", *changes]), *words)


def run_after(prelude: str, *words: Any) -> subprocess.CompletedProcess[bytes]:
    """Runs a raftmft command to its end, in a process that first runs this Python code."""
    with forked.popen(
        [*forked.RAFTMFT, *words],
        prelude=prelude,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        try:
            stdout, stderr = process.communicate(timeout=180)
        finally:
            process.kill()
    return subprocess.CompletedProcess(words, process.returncode, stdout, stderr)
