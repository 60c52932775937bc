"""Moves proofs into packs, reads them back, and proposes the expiry of evidence (core/as2/evidence.py).

A pack is a zlib stream of one msgpack array, with a row of [number, the fields of Proof] for each proof. Compression
removes most of the repeated certificates.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import AsyncIterator
from dataclasses import astuple

import msgpack
import trio

from raftmft.core.as2.commands import As2Expire, As2Pack
from raftmft.core.command import Proof
from raftmft.core.commands import COMMANDS, ClusterResume, ConfigSet
from raftmft.core.manifest import Manifest
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task

TICK_S = MAX_GAP_MS / 2000
REST_S = 0.25
STORE_LIMIT_S = 60.0


class Archive:
    """The leader does the work. Without messages, no timer runs."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, contents: ContentStore) -> None:
        self._messages = state.machine.as2.messages
        self._epoch = epoch
        self._contents = contents
        self._changed = trio.Event()
        self._expires_at_s = -math.inf
        self.task = Task("as2-evidence", self._run, self._wait, leader_only=True)
        state.subscribe(
            lambda *_: self._changed.set(),
            [kind for kind in COMMANDS.values() if kind.__module__ == As2Pack.__module__],
        )
        state.subscribe(self._expire_soon, (ClusterResume, ConfigSet))
        state.on_installed(self._expire_soon)

    async def proof(self, number: int) -> Proof | None:
        """Returns a proof, wherever it is stored. Raises RaftmftError."""
        if not isinstance(found := self._messages.proofs.get(number), Manifest):
            return found
        pack = b"".join([piece async for piece in self._contents.read(found)])
        rows = await trio.to_thread.run_sync(lambda: msgpack.unpackb(zlib.decompress(pack)))
        return next(Proof(*fields) for stored, *fields in rows if stored == number)

    def _expire_soon(self, *_: object) -> None:
        self._expires_at_s = -math.inf
        self._changed.set()

    async def _wait(self) -> None:
        while True:
            with trio.move_on_after(TICK_S if self._messages.exist() else math.inf):
                await self._changed.wait()
            self._changed = trio.Event()
            if self._messages.exist():
                return await trio.sleep(REST_S)

    async def _run(self) -> None:
        if trio.current_time() >= self._expires_at_s:
            self._expires_at_s = trio.current_time() + TICK_S / 2
            if (await self._epoch.value(As2Expire()))["more"]:
                self._expire_soon()
        if proofs := self._messages.proofs.next_pack():
            with trio.move_on_after(STORE_LIMIT_S):
                await self._contents.store(
                    _pack(proofs),
                    lambda content, _, placement: self._epoch.value(As2Pack(proofs[-1][0], content, placement)),
                )


async def _pack(proofs: list[tuple[int, Proof]]) -> AsyncIterator[bytes]:
    yield await trio.to_thread.run_sync(
        lambda: zlib.compress(msgpack.packb([(number, *astuple(proof)) for number, proof in proofs]))
    )
