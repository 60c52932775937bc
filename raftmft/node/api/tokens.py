"""Authenticates admin tokens: the one in the data directory, and the replicated ones.

A replicated token has the form raftmft-INDEX-SECRET, where INDEX is the Raft index of the entry that created it. A node
that has not applied that entry yet can therefore wait for it instead of refusing the token, and an unauthenticated
client cannot make the node query the cluster. Before the node accepts a known token, it waits for a barrier to learn of
any revocation. Without a quorum it relies on its local state, but then nothing can be changed anyway.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from collections.abc import Awaitable, Callable

import trio

from raftmft.errors import RaftmftError
from raftmft.node.api.operations import ADMIN, Caller
from raftmft.node.runtime.state import ReplicatedState

SECRET_BYTES = 32
WAIT_LIMIT_S = 1.0
LOOK_EVERY_S = 0.01
MAX_AHEAD = 100_000
"""A token whose index is further ahead of the applied index is either invalid, or this node is too far behind."""
_SHAPE = re.compile(rb"raftmft-(\d{1,18})-([A-Za-z0-9_-]{43})")


def make_secret(salt: str = "") -> tuple[str, str]:
    """Returns a new secret, and the hash that is stored for it."""
    secret = secrets.token_urlsafe(SECRET_BYTES)
    return secret, _hash((salt + secret).encode())


def render(index: int, secret: str) -> str:
    """Returns the token in the form that a client presents."""
    return f"raftmft-{index}-{secret}"


def hash_of_token(given: bytes, salt: str = "") -> str:
    """Returns the hash that is stored for a token, or "" if the text does not have the form of one."""
    match = _SHAPE.fullmatch(given)
    return "" if match is None else _hash(salt.encode() + match[2])


class Tokens:
    """Authenticates tokens for guard.py. `barrier()` waits until this node has applied every acknowledged change."""

    def __init__(self, own: bytes, state: ReplicatedState, barrier: Callable[[], Awaitable[None]]) -> None:
        self._own = own
        self._state = state
        self._barrier = barrier

    async def authenticate(self, given: bytes) -> Caller | None:
        """Returns the caller that a token belongs to, or None if the token is invalid."""
        if self._own and hmac.compare_digest(given, self._own):
            return Caller("administrator by token", ADMIN)
        find = self._state.machine.admin_tokens.find
        row = find(await self.confirmed(given, find))
        return None if row is None else Caller(f"admin token {row.name}", row.role)

    async def confirmed(self, given: bytes, find: Callable[[str], object], salt: str = "") -> str:
        """Returns a token's hash once `find` is up to date for it, or "" if the token is unknown."""
        match = _SHAPE.fullmatch(given)
        if match is None:
            return ""
        index = int(match[1])
        token_hash = _hash(salt.encode() + match[2])
        if 0 < index - self._state.applied <= MAX_AHEAD:
            with trio.move_on_after(WAIT_LIMIT_S):
                while self._state.applied < index:
                    await trio.sleep(LOOK_EVERY_S)
        if find(token_hash) is None:
            return ""
        with trio.move_on_after(WAIT_LIMIT_S):
            try:
                await self._barrier()
            except RaftmftError:
                pass
        return token_hash


def _hash(secret: bytes) -> str:
    return hashlib.sha256(secret).hexdigest()
