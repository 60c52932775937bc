"""Recognizes what a client has presented before, in this node's memory and without keeping the secret itself."""

from __future__ import annotations

import hmac
import secrets
from collections import OrderedDict

import trio

from raftmft.node.auth.recent_passwords import KEPT_S, MAX_RESULTS
from raftmft.wakeups import beat


class RecentSecrets[Value]:
    """Values by a keyed hash of their inputs. Each expires KEPT_S after it was last put."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._entries: OrderedDict[bytes, tuple[float, Value]] = OrderedDict()

    def get(self, *inputs: object) -> Value | None:
        """Returns the value for these inputs, if there is one."""
        self._purge()
        found = self._entries.get(keyed_hash(self._key, *inputs)) if self._entries else None
        return None if found is None else found[1]

    def put(self, value: Value, *inputs: object) -> None:
        """Stores a value, and drops the oldest if there are too many."""
        tag = keyed_hash(self._key, *inputs)
        self._entries[tag] = trio.current_time() + KEPT_S, value
        self._entries.move_to_end(tag)
        if len(self._entries) > MAX_RESULTS:
            self._entries.popitem(last=False)

    async def run(self) -> None:
        """Removes expired entries from memory until cancelled."""
        while True:
            await beat(KEPT_S)
            self._purge()

    def _purge(self) -> None:
        while self._entries and next(iter(self._entries.values()))[0] <= trio.current_time():
            self._entries.popitem(last=False)


def keyed_hash(key: bytes, *inputs: object) -> bytes:
    """Returns the HMAC-SHA256 of strings, bytes, numbers and tuples of them."""
    return hmac.digest(key, ascii(inputs).encode(), "sha256")
