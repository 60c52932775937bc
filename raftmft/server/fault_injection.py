"""Injects the faults of drills into a node's components. node/members/faults.py decides whether a fault is allowed."""

from __future__ import annotations

import signal
import time
from contextlib import suppress
from functools import partial

import trio

from raftmft.errors import RaftmftError
from raftmft.node.host import filters
from raftmft.node.host.heartbeat import HEARTBEAT
from raftmft.node.host.restart import start_again
from raftmft.node.members import faults
from raftmft.server.components import Components
from raftmft.store.slow_syncs import delay_syncs
from raftmft.wire.worker.control import DelaySyncs


def fault_injectors(node: Components) -> dict[str, faults.Harm]:
    """Returns a function for each kind of fault that this node supports. Only a dev cluster supports partitions."""
    found = {
        faults.KILL: _kill,
        faults.RESTART: _restart,
        faults.PAUSE: _pause,
        faults.DISK_FULL: _fill,
        faults.SLOW_DISK: _slow_down,
    }
    if node.seed.cluster == "dev" and (node.data_dir.path.parent / "dev.json").exists():
        found[faults.PARTITION] = _cut_off
    return {kind: partial(inject, node) for kind, inject in found.items()}


async def _kill(node: Components, seconds: float) -> None:
    if not node.stop.is_set():  # A node that was asked to stop must not restart.
        node.workers.signal_all(signal.SIGKILL)
        start_again(seconds)


async def _restart(node: Components, seconds: float) -> None:
    node.starts_again = not node.stop.is_set()
    node.stop.set()
    await trio.sleep_forever()


async def _pause(node: Components, seconds: float) -> None:
    node.workers.signal_all(signal.SIGSTOP)
    with HEARTBEAT.from_event_loop(False):
        time.sleep(seconds)  # Blocks the whole event loop. Unlike SIGSTOP, it needs no other process to end it.
    node.workers.signal_all(signal.SIGCONT)


async def _fill(node: Components, seconds: float) -> None:
    """Treats the disk as full without filling it, because other programs may need the space."""
    node.space.counts_as_full = True
    await trio.sleep(seconds)
    node.space.counts_as_full = False


async def _slow_down(node: Components, seconds: float) -> None:
    """Delays the syncs of the node and its workers. Other programs that use the disk are not affected."""
    delay_syncs(seconds)
    with trio.move_on_after(seconds):
        for worker in list(node.workers.live.values()):
            with suppress(RaftmftError):  # the worker has exited
                await worker.link.request(DelaySyncs(float(seconds)))
        await trio.sleep_forever()


async def _cut_off(node: Components, seconds: float) -> None:
    """Cuts this node off from the other members. Clients can still connect."""
    is_filtered = filters.drop(node.listeners.peer, filters.EVERYTHING)
    node.gossip.is_cut_off = node.roster.is_cut_off = node.listener.is_cut_off = True
    for member in node.view.members():
        for part in (node.links, node.pool, node.listener):
            part.cut_off(member.id)
    await trio.sleep(seconds)
    node.gossip.is_cut_off = node.roster.is_cut_off = node.listener.is_cut_off = False
    if is_filtered:
        filters.drop_nothing(node.listeners.peer)
