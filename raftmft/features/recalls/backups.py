"""Says which backups still have the content of an erasure, and until when."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any

import trio

from raftmft.core.audit.formats import iso
from raftmft.core.backup.targets import BackupTarget
from raftmft.core.machine.state_machine import Machine
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from raftmft.errors import RaftmftError
from raftmft.features.recalls.plan import RecallPlan
from raftmft.node.runtime.schedules import run_after
from raftmft.repository.generations import Keep, expiry_ms
from raftmft.text.display import counted

TARGET_LIMIT_S = 20.0
SnapshotLister = Callable[[BackupTarget], Awaitable[Any]]


async def in_backups(machine: Machine, list_snapshots: SnapshotLister, plan: RecallPlan, now_ms: int) -> list[str]:
    """Returns a sentence for each target that has the content, or that cannot be asked."""
    # A version is the Raft index at which its content arrived. A synthetic one may be of any age.
    since = min(
        (item.version if item.version < FIRST_SYNTHETIC_VERSION else 0 for item in plan.items if item.version),
        default=0,
    )
    sentences = []

    async def ask(target: BackupTarget) -> None:
        what = "could not be listed, and may have the content"
        times_ms = [now_ms, target.good_ms]
        with trio.move_on_after(TARGET_LIMIT_S), suppress(RaftmftError):
            listed = (await list_snapshots(target))["snapshots"]
            snapshots = [one for one in listed if one["index"] >= since]
            if not plan.request.version and (older := len(listed) - len(snapshots)):
                earlier = f"may have earlier files of that path in {counted(older, 'older snapshot')}"
                sentences.append(f"Backup target {target.name} {earlier}, which restores also leave out.")
            if not snapshots:
                return
            span = " to ".join(dict.fromkeys((snapshots[0]["id"], snapshots[-1]["id"])))
            verb = "still has" if since else "may have"
            what = f"{verb} the content in {counted(len(snapshots), 'snapshot')} ({span})"
            times_ms = [int(1000 * datetime.fromisoformat(one["time"]).timestamp()) for one in snapshots]
        expiry = await trio.to_thread.run_sync(_expiry, target, times_ms, now_ms)
        sentences.append(f"Backup target {target.name} {what}. {expiry}.")

    async with trio.open_nursery() as nursery:
        for target in machine.backups.targets():
            nursery.start_soon(ask, target)
    return sorted(sentences)


def _expiry(target: BackupTarget, times_ms: list[int], now_ms: int) -> str:
    settings = target.settings
    with suppress(ValueError):  # this host lacks the schedule's time zone
        next_run = partial(run_after, settings.schedule)
        if settings.schedule and (end_ms := expiry_ms(times_ms, Keep(**settings.keep), now_ms, next_run)):
            return f"The last such snapshot expires on {iso(end_ms)[:10]}, if backups run as scheduled"
    cause = "no date of expiry" if settings.keep else "no keep rules, so its snapshots never expire"
    return f"It has {cause}; see raftmft backup prune --forget"
