"""Lets hosts that share a join secret ask each other whether they belong to a cluster, and obtain a join token.

    client  MAGIC
    server  a nonce
    client  its own nonce, encrypted with the secret and bound to the server's nonce
    server  a DiscoveryReply, encrypted with the secret and bound to the client's nonce; then it closes the connection

Only a host that has the secret can obtain or give a reply, and no message can be replayed. An eavesdropper can test
guesses offline, so the secret must be random.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Awaitable, Callable
from dataclasses import astuple, field

import msgpack
import trio
from blake3 import blake3

from raftmft.cluster.certificates import SealBroken, seal, unseal
from raftmft.immutable import immutable
from raftmft.wire.frames import FrameError, unpack

MAGIC = b"\x8bRMFTS1\n"
NONCE_BYTES = 32
MAX_BYTES = 8192
LIMIT_S = 5.0
DISCOVERY_ERRORS = (OSError, FrameError, trio.BrokenResourceError, trio.TooSlowError)


@immutable
class DiscoveryReply:
    """`is_blank` means that the host's volume never belonged to a cluster. `token` is a join token, if it can issue
    one.
    """

    name: str
    is_blank: bool
    token: str = field(default="", repr=False)


class Discovery:
    """The client and server sides of discovery. Both take at most LIMIT_S and raise DISCOVERY_ERRORS on failure."""

    def __init__(self, secret: str) -> None:
        self._key = blake3(secret.encode(), derive_key_context="raftmft 2026-12 join secret v1").digest()

    async def answer(self, make_reply: Callable[[], Awaitable[DiscoveryReply]], sock: socket.socket) -> None:
        """Answers one connection and closes it."""
        async with trio.SocketStream(trio.socket.from_stdlib_socket(sock)) as stream:
            with trio.fail_after(LIMIT_S):
                if await _read(stream, len(MAGIC)) != MAGIC:
                    raise FrameError("the request uses a different protocol")
                own_nonce = secrets.token_bytes(NONCE_BYTES)
                await stream.send_all(own_nonce)
                peer_nonce = self._unseal(f"question {own_nonce.hex()}", await _read(stream, MAX_BYTES))
                body = msgpack.packb(astuple(await make_reply()))
                await stream.send_all(seal(self._key, f"answer {peer_nonce.hex()}", body))

    async def ask(self, host: str, port: int) -> DiscoveryReply:
        """Returns the reply of the host at this peer address."""
        own_nonce = secrets.token_bytes(NONCE_BYTES)
        with trio.fail_after(LIMIT_S):
            async with await trio.open_tcp_stream(host, port) as stream:
                await stream.send_all(MAGIC)
                peer_nonce = await _read(stream, NONCE_BYTES)
                if len(peer_nonce) < NONCE_BYTES:
                    raise ConnectionError("it does not accept discovery requests")
                await stream.send_all(seal(self._key, f"question {peer_nonce.hex()}", own_nonce))
                await stream.send_eof()
                match unpack(self._unseal(f"answer {own_nonce.hex()}", await _read(stream, MAX_BYTES))):
                    case [str(name), bool(is_blank), str(token), *_]:
                        return DiscoveryReply(name, is_blank, token)
        raise FrameError("sent a malformed response")

    def _unseal(self, name: str, sealed: bytes) -> bytes:
        try:
            return unseal(self._key, name, sealed)
        except SealBroken:
            raise FrameError("does not have the same join secret") from None


async def _read(stream: trio.SocketStream, size: int) -> bytes:
    """Reads `size` bytes, or fewer if the stream ends."""
    data = b""
    while len(data) < size and (piece := await stream.receive_some(size - len(data))):
        data += piece
    return data
