"""Decodes the body of a message into spools, in threads and within the disk space that the node grants.

What the sender can observe must not depend on the plaintext of a message that is not verified, or it could decrypt
recorded messages by modifying them. After an error in an encrypted message, the rest is therefore still read, and space
is still reserved for it.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from raftmft.as2.algorithms import KeyPair
from raftmft.as2.certificates import load_certificate
from raftmft.as2.errors import As2Error, Modifier
from raftmft.as2.reader import InboundPolicy, MessageReader, Piece
from raftmft.core.as2.agreement import Agreement
from raftmft.errors import RaftmftError
from raftmft.protocols.host import Host
from raftmft.protocols.https.as2.spool import MEMORY_BYTES, Spool
from raftmft.protocols.https.http.messages import HttpRequest
from raftmft.protocols.login_queue import turn
from raftmft.wire.fair_queue import FairQueue
from raftmft.wire.worker.as2 import ReserveSpool, Sender

THREADS = 2
STEP_BYTES = 1 << 20
"""A message gives up its thread after this much output, however well it is compressed."""
MAX_RESERVED_AHEAD_BYTES = 16 << 20

_numbers = itertools.count()


def keys_of(agreement: Agreement) -> list[KeyPair]:
    """Returns our key pairs, beginning with the active one."""
    return list(map(KeyPair.load, agreement.our_certificates, agreement.our_keys, strict=False))


class FairThreads:
    """Runs the cryptography and parsing of a worker's messages. Addresses take turns, and each gets one thread."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, "as2")
        self._queue = FairQueue(THREADS, 1)

    async def run[Result](self, address: str, work: Callable[[], Result]) -> Result:
        """Returns the result of `work`. Raises Overloaded."""
        async with turn(self._queue, address):
            return await asyncio.get_running_loop().run_in_executor(self._threads, work)


class Unpacker:
    """One message. Methods raise As2Error if it is refused, and otherwise RaftmftError or OSError."""

    def __init__(self, host: Host, threads: FairThreads, request: HttpRequest, sender: Sender) -> None:
        assert sender.agreement is not None
        self._agreement = agreement = sender.agreement
        self._host = host
        self._threads = threads
        self._sender = sender
        self._address = request.client.address
        allowed = (agreement.allow_unsigned, agreement.allow_unencrypted, agreement.legacy_algorithms)
        policy = InboundPolicy(agreement.max_size, *allowed, requested_mic=agreement.requested_mic)
        certificates = [load_certificate(der) for der in agreement.their_certificates]
        self._expired = {load_certificate(der): notice for der, notice in agreement.expired}
        self.reader = MessageReader(request.headers, keys_of(agreement), [*certificates, *self._expired], policy)
        self.payload = Spool(sender.spool_directory)
        self.signed_body = Spool(sender.spool_directory)
        self._number = next(_numbers)
        self._received_bytes = self._reserved_bytes = 0
        self._error: As2Error | None = None

    async def feed(self, data: bytes) -> None:
        """Decodes the next part of the body."""
        self._received_bytes += len(data)
        await self._make_space()
        try:
            if self._error is None:
                await self._spool(self.reader.feed(data))
        except As2Error as error:
            if not self.reader.encrypted:
                raise
            self._error = error

    async def finish(self) -> None:
        """Verifies the message, and thereby sets `reader.result`."""
        if self._error is not None:
            raise self._error
        await self._spool(self.reader.finish())
        if (signed := self.reader.result.signed) and signed.certificate in self._expired:
            raise As2Error(self._expired[signed.certificate], Modifier.AUTHENTICATION_FAILED)

    async def aclose(self) -> None:
        """Frees the space. Raises nothing."""
        for spool in (self.payload, self.signed_body):
            if spool.size > MEMORY_BYTES:
                await asyncio.to_thread(spool.close)
            else:
                spool.close()
        if self._reserved_bytes:
            with suppress(RaftmftError):
                await self._reserve(0)

    @property
    def _spooled_bytes(self) -> int:
        return self.payload.size + self.signed_body.size

    async def _spool(self, pieces: Iterator[Piece]) -> None:
        def step() -> bool:
            end = self._spooled_bytes + STEP_BYTES
            for piece in pieces:
                (self.payload if piece.is_payload else self.signed_body).write(piece.data)
                if self._spooled_bytes >= end:
                    return True
            return False

        while await self._threads.run(self._address, step):
            await self._make_space()

    async def _make_space(self) -> None:
        needed_bytes = max(self._received_bytes, self._spooled_bytes)
        if needed_bytes > max(self._reserved_bytes, MEMORY_BYTES):
            await self._reserve(needed_bytes + min(needed_bytes, MAX_RESERVED_AHEAD_BYTES))

    async def _reserve(self, size_bytes: int) -> None:
        self._reserved_bytes = size_bytes
        await self._host.ask(
            ReserveSpool(
                self._number,
                size_bytes,
                self._agreement.partner,
                self._agreement.max_size,
                self._sender.is_known_address,
            )
        )
