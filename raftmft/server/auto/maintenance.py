"""What `recover`, `restore` and `join` do in addition when they run on a container's own data directory."""

from __future__ import annotations

import time
from pathlib import Path

import trio

from raftmft.cluster.discovery import DiscoveryReply
from raftmft.errors import ConfigError, NodeUnreachable
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.owner import as_owner
from raftmft.server.auto.enrollment import PAUSE_S, ask_all
from raftmft.server.auto.environment import Auto
from raftmft.server.auto.record import RecordUnavailable
from raftmft.server.auto.succession import record_new_cluster
from raftmft.server.auto.waiting import MANUAL
from raftmft.wire.token import JoinToken, decode_token

TOKEN_LIMIT_S = 60.0


def require_stopped_cluster(auto: Auto) -> None:
    """Raises ConfigError if a member of the old cluster answers, because it would keep serving clients."""
    _, answers = trio.run(ask_all, auto)
    if running := [answer.name for answer in answers if isinstance(answer, DiscoveryReply) and not answer.is_blank]:
        raise ConfigError(
            f"the old cluster is still running on {', '.join(running)}; stop all nodes first; see {MANUAL}"
        )


def require_record(auto: Auto) -> str:
    """Returns the recorded cluster ID, or "". Raises RecordUnavailable if a new cluster could not be recorded now."""
    return auto.record.read() if auto.record else ""


def supersede(auto: Auto, path: Path, replaced_id: str) -> None:
    """Records the directory's new cluster, so that the members of the old one no longer start."""
    if auto.record is None:
        return
    try:
        with as_owner(path):
            record_new_cluster(auto.record, DataDir(path), replaced_id)
    except RecordUnavailable as error:
        raise RecordUnavailable(
            f"the new cluster is complete, but {error}; then start only this node, and the others once it is ready"
        ) from None


def join_token(auto: Auto) -> JoinToken:
    """Obtains a token of the recorded cluster with the join secret. Raises RaftmftError."""
    cluster_id = require_record(auto)
    deadline = time.monotonic() + TOKEN_LIMIT_S
    while not (token := trio.run(ask_all, auto, cluster_id)[0]):
        if time.monotonic() >= deadline:
            raise NodeUnreachable(
                f"no member of the current cluster that has a quorum answers at {auto.peers}; start "
                "the recovered or restored node first"
            )
        time.sleep(PAUSE_S)
    return decode_token(token)
