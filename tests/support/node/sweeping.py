"""Stores content in the cluster of chunk_cluster.py, and runs its sweeps in virtual time."""

from __future__ import annotations

import itertools

import pytest
import trio
import trio.testing

from raftmft.node.chunks import count_file
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.host.clock import now_ms

SETTLED_S = 600.0
"""Virtual seconds after which all must be as it should be."""


def contents_of(member) -> ContentStore:
    member.number = member.machine.members.epoch(member.name)
    return ContentStore(
        member.name,
        member.machine,
        member,
        member.fetcher,
        member.chunks._coverage,
        member.chunks.in_use,
        lambda: [bytes(32)],
        member.presence,
        lambda is_encrypted, size: False,
    )


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    """Threads' work is done at once, so that a seed replays. For the same reason, no two additions to the deletion
    queue have the same time: its order would depend on which of them fall into one millisecond.
    """

    async def run_sync(work, *args, **_):
        await trio.lowlevel.checkpoint()
        return work(*args)

    monkeypatch.setattr(count_file, "now_ms", itertools.count(now_ms()).__next__)
    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    monkeypatch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
