"""Jobs on backup targets as the replicated state describes them."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any

from raftmft.immutable import immutable

RUN, PRUNE, VERIFY = KINDS = ("run", "prune", "verify")
WAITING, RUNNING, DONE, FAILED, CANCELLED = STATES = ("waiting", "running", "done", "failed", "cancelled")


@immutable
class BackupJob:
    """One run, prune or verification. A target has at most one running job, and the others wait in order.

    `id` is the Raft index at which it was queued, and `actor` is "" if the leader started it. `member` performs the
    current attempt, for as long as its boot epoch is `epoch`. Attempts are numbered from 1.
    """

    id: int
    target: str
    kind: str
    actor: str
    member: str
    epoch: int
    attempt: int
    state: str
    began_ms: int
    ended_ms: int
    error: str
    arguments: Mapping[str, Any]
    result: Mapping[str, Any]

    @classmethod
    def of(cls, row: Sequence[Any]) -> BackupJob:
        """Builds a job from the values of COLUMNS."""
        values = dict(zip(_NAMES, row, strict=True))
        return cls(**values | {name: json.loads(values[name]) for name in ("arguments", "result")})

    @property
    def is_over(self) -> bool:
        """Whether the job has ended, in any way."""
        return self.state not in (WAITING, RUNNING)


_NAMES = [one.name for one in fields(BackupJob)]
COLUMNS = ", ".join(_NAMES)
