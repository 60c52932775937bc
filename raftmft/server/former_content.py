"""Keeps the segments of a former member unchanged until its directory is deleted (node/host/former_member.py).

The sweep still drops their unreferenced chunks from the index, but their space is not reclaimed. A copy of the segments
without the index therefore has all of the former member's content.
"""

from __future__ import annotations

import trio

from raftmft.node.api.outages import FORMER_CONTENT, Outage, Outages
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.former_member import kept_segments
from raftmft.node.runtime.tasks import note_run
from raftmft.store.disk import SegmentStore
from raftmft.wakeups import beat

LOOK_EVERY_S = 5.0


async def watch_former_content(data_dir: DataDir, storage: SegmentStore, outages: Outages) -> None:
    """Reports the kept segments, and releases those that are no longer needed. Runs until cancelled."""
    while storage.space.kept:
        outages.failed((FORMER_CONTENT, ""), Outage())
        await beat(LOOK_EVERY_S)
        if (segments := await trio.to_thread.run_sync(kept_segments, data_dir)) != storage.space.kept:
            await trio.to_thread.run_sync(storage.space.keep, segments)
            storage.on_waste()
        note_run()
    outages.forget((FORMER_CONTENT, ""))
    await trio.sleep_forever()
