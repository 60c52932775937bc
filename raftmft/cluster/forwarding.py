"""Forwards a received chunk to the remaining members of its replication chain.

The chunk is forwarded from its receive buffer while it is appended locally. Neither step waits for the other, so a slow
next member does not delay this member's acknowledgment. MAX_PASSING_BYTES limits the data being forwarded across all
connections. Beyond that limit, forwarding is refused, and the peer sends the copies itself. A chain that names this
member, the peer or an unknown member is refused too. Each member removes itself from the chain, so a chain cannot loop.

This module does not verify chunks. Each receiver verifies its own copy.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

from raftmft.cluster.bulk import OnResult
from raftmft.errors import RaftmftError
from raftmft.wire import peer

MAX_PASSING_BYTES = 32 << 20
"""Limits the buffers that stay in use until the later members of their chains have answered."""

Along = Callable[[Sequence[str], bytes, memoryview, OnResult], Awaitable[None]]


class Forwarding:
    """Forwards chunks with `chain` (BulkPool.chain), provided that `is_listed(member)` is true for each recipient."""

    def __init__(self, me: str, chain: Along, is_listed: Callable[[str], bool]) -> None:
        self._me = me
        self._chain = chain
        self._is_listed = is_listed
        self.held_bytes = 0
        self.counts: Counter[str] = Counter()

    def begin(self, sender: str, then: Sequence[str]) -> str:
        """Reserves memory for forwarding a chunk from `sender` to the members `then`.

        Returns "" on success, after which the caller must call `run`. Otherwise, returns a one-line reason.
        """
        if self._me in then or sender in then or not all(self._is_listed(member) for member in then):
            self.counts["refused"] += 1
            return "the forwarding chain contains an unknown member or a loop"
        if self.held_bytes + peer.MAX_BULK_BODY > MAX_PASSING_BYTES:
            self.counts["no_room"] += 1
            return "too much data is already waiting to be forwarded"
        self.held_bytes += peer.MAX_BULK_BODY  # the whole buffer, regardless of the chunk's size
        return ""

    async def run(self, put: peer.Put, data: memoryview, on_result: OnResult) -> None:
        """Sends the chunk to `put.then` and calls `on_result` once per member. `data` is free once this returns.

        After cancellation, some results may be missing and the chunk may still be sent, so `data` must not change.
        """
        pending = set(put.then)
        failure = ""

        def report(member: str, refusal: str) -> None:
            pending.discard(member)
            on_result(member, refusal)

        try:
            await self._chain(put.then, put.chunk_id, data, report)
            self.counts["passed_on"] += 1
        except RaftmftError as error:
            failure = str(error)
        finally:
            self.held_bytes -= peer.MAX_BULK_BODY
        for member in tuple(pending):
            on_result(member, failure or "the chunk could not be forwarded")
