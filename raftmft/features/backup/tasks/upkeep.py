"""The parts of a run that look for damage on the target (../upkeep.py).

The callback "found" gets lines that describe the packs that have been retired.
"""

from __future__ import annotations

import json
import time
from contextlib import suppress
from typing import Any

from blake3 import blake3

from raftmft.errors import RaftmftError
from raftmft.features.backup.tasks.task import Task
from raftmft.repository import damage, keys, reports
from raftmft.repository.facts import Facts
from raftmft.repository.repository import Repository
from raftmft.repository.rotation import read_share

# The fact with this kind and key has the signs of damage as of the last verification in a run, or _UNKNOWN.
_KIND = "assessment"
_KEY = b"signs"
_UNKNOWN = b"unknown"


def survey(task: Task) -> None:
    """Looks for damage that the listing shows. It comes before anything is written, which may replace an index."""
    repository = task.repository
    if damage.has_missing_packs(repository):
        _remember(repository, _UNKNOWN)
    report(task, damage.retire_damaged(repository, damage.refused_packs(repository)))


def report(task: Task, lines: list[str]) -> None:
    """Passes findings to the node, if there are any."""
    if lines:
        task.ask("found", reports.bounded(lines))


def read_due(
    task: Task, since_ms: int, now_ms: int, period_s: int, limit_s: float | None, known: list[str]
) -> dict[str, Any]:
    """Reads what is due for at most about `limit_s`, and retires damaged packs. `known` are the damaged snapshots."""
    began_s = time.monotonic()
    share = read_share(
        task.repository,
        since_ms,
        now_ms,
        1000 * period_s,
        progress=task.progress,
        may_continue=lambda: limit_s is None or time.monotonic() - began_s < limit_s,
    )
    report(task, damage.retire_damaged(task.repository, share.damaged))
    if set(share.unreadable).difference(known):
        _remember(task.repository, _UNKNOWN)
    return {
        "until_ms": share.until_ms,
        "read_bytes": share.read_bytes,
        "damaged": len(share.damaged),
        "error": share.error,
    }


def needs_verification(task: Task, known: list[str], is_complete: bool) -> bool:
    """Returns whether there are signs of damage, unless they are those that `verified` has recorded.

    An incomplete run may not have repaired all that a complete one does.
    """
    recorded = Facts(task.repository.catalog, _KIND).get(_KEY)
    signs = _signs(task.repository, known, is_complete)
    return recorded == _UNKNOWN or signs not in (recorded, None)


def verified(task: Task, known: list[str], is_complete: bool) -> None:
    """Records the present signs, so that damage that cannot be repaired does not cause a verification in each run."""
    task.repository.refresh()
    _remember(task.repository, _signs(task.repository, known, is_complete) or b"none")


def retire_suspects(task: Task, writer: str) -> None:
    """Retires the damaged packs that a restore has met, if the cluster `writer` owns the repository and can write."""
    with suppress(RaftmftError):
        found = damage.suspected_packs(task.repository)
        if found and (owner := task.repository.owner()) is not None and owner.cluster_id == writer:
            damage.retire_damaged(task.repository, found)


def _signs(repository: Repository, known: list[str], is_complete: bool) -> bytes | None:
    """Returns a hash of the unusable packs, differing configs and damaged snapshots, or None if there are none."""
    unusable = repository.catalog.use(
        lambda cache: cache.db.execute(
            "SELECT name, size FROM listed WHERE number NOT IN usable ORDER BY name"
        ).fetchall()
    )
    configs = sorted({repr(keys.read_config(repository.storage, name)) for name in keys.CONFIGS})
    if not unusable and not known and len(configs) == 1:
        return None
    return blake3(json.dumps([unusable, sorted(known), configs, is_complete]).encode()).digest()


def _remember(repository: Repository, signs: bytes) -> None:
    facts = Facts(repository.catalog, _KIND)
    facts.put(_KEY, signs)
    facts.save()
