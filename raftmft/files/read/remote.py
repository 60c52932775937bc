"""Fetches the chunks that this member does not own from the workers of their owners (serving.py), into memory.

This is only the fast path. Whatever it cannot get, the node fetches (cluster/fetcher.py), which also knows stand-ins,
the Raft log and backups, and which decides that a chunk is unavailable.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from dataclasses import dataclass

from blake3 import blake3

from raftmft.core.members import placement
from raftmft.files.read.serving import GET
from raftmft.logs.lines import fields
from raftmft.transport.connection import TransportReply
from raftmft.transport.peers import Peers

log = logging.getLogger(__name__)

PATIENCE_S = 1.0
"""If an owner answers no request at all for this long, the next one is asked too."""
PATIENCE_CHUNKS = 8
"""On a slow line, the time for this many chunks is added."""
MAX_WAITS = 5
"""How many such periods a request waits for the last owner, or for one that is merely busy and answers others."""
DEMOTED_S = 30.0
"""For how long an owner that has failed or was too slow is asked last, or not at all if the node had to step in."""


@dataclass(slots=True)
class _Source:
    """This worker's experience with one member."""

    waiting: int = 0
    answered_at: float = float("-inf")
    demoted_until: float = float("-inf")
    skipped_until: float = float("-inf")


class RemoteChunks:
    """Fetches chunks for all sessions of one worker."""

    def __init__(self, peers: Peers, *, patience_s: float = PATIENCE_S) -> None:
        self._peers = peers
        self.patience_s = patience_s
        self._sources: defaultdict[str, _Source] = defaultdict(_Source)

    @property
    def is_needed(self) -> bool:
        """Whether there are chunks that this member does not own."""
        view = self._peers.view
        return bool(view.peers) and (
            len(view.storing) > view.replicas or all(member.id != view.me for member in view.storing)
        )

    async def fetch(self, chunk_id: bytes, length: int) -> memoryview | None:
        """Returns the verified stored form of a chunk with `length` bytes of content.

        Returns None if no owner supplies it, or if this member is an owner, whose node should then store the chunk.
        """
        candidates = self._candidates(chunk_id)
        asked: dict[asyncio.Future[TransportReply], str] = {}
        latest = None
        waits = 0
        patience_s = self.patience_s
        try:
            while candidates or (asked and waits < MAX_WAITS):
                if candidates and (latest is None or latest not in asked or self._gives_up(asked[latest], waits)):
                    member = candidates.pop(0)
                    self._sources[member].waiting += 1
                    latest = self._peers.request(member, GET, (chunk_id, length, False))
                    waits = 0
                    asked[latest], patience_s = member, self._patience_s(member)
                done, _ = await asyncio.wait(asked, timeout=patience_s, return_when=asyncio.FIRST_COMPLETED)
                if not done:
                    waits += 1
                for answer in done:
                    if data := self._verified(asked.pop(answer), answer, chunk_id, length):
                        return data
            for member in asked.values():
                self._sources[member].skipped_until = time.monotonic() + DEMOTED_S
            return None
        finally:
            for answer, member in asked.items():
                answer.cancel()
                self._sources[member].waiting -= 1

    def _candidates(self, chunk_id: bytes) -> list[str]:
        """Returns the reachable owners, the nearest and then the least busy first. Ties keep the rendezvous order, so
        that normally only one owner needs the chunk in its page cache.
        """
        view = self._peers.view
        now = time.monotonic()
        owners = placement.owners(chunk_id, view.storing, view.replicas)
        if view.me in owners:
            return []
        order = {}
        for member in owners:
            peer = view.peers.get(member)
            source = self._sources[member]
            if peer is not None and source.skipped_until < now:
                order[member] = (not peer.is_alive or source.demoted_until > now, peer.tier, source.waiting)
        return sorted(order, key=order.__getitem__)

    def _patience_s(self, member: str) -> float:
        peer = self._peers.view.peers.get(member)
        return self.patience_s + (PATIENCE_CHUNKS * peer.chunk_s if peer else 0.0)

    def _gives_up(self, member: str, waits: int) -> bool:
        """Returns whether the next owner should be asked, and demotes this one if so."""
        source = self._sources[member]
        now = time.monotonic()
        if waits < MAX_WAITS and (not waits or now - source.answered_at < self._patience_s(member)):
            return False
        source.demoted_until = now + DEMOTED_S
        return True

    def _verified(
        self, member: str, answer: asyncio.Future[TransportReply], chunk_id: bytes, length: int
    ) -> memoryview | None:
        """Returns the chunk in a completed answer, if it is there and intact."""
        source = self._sources[member]
        source.waiting -= 1
        if answer.exception() is not None:
            source.demoted_until = time.monotonic() + DEMOTED_S
            return None
        source.answered_at = time.monotonic()
        _, data = answer.result()
        if not data:
            return None
        if blake3(data).digest() == chunk_id:
            return data
        log.error(
            "%s sent data for chunk %s that does not match its hash",
            member,
            chunk_id.hex()[:16],
            extra=fields(member=member, chunk=chunk_id),
        )
        self._peers.request(member, GET, (chunk_id, length, True))  # it verifies its copy, and has it repaired
        return None
