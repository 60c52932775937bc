"""Remembers each account's verified password, so that a partner who polls does not cost a slow hash every time.

An entry is a keyed hash of the password and of what it was verified against, so it stops matching when the password
is changed. The key is random, and exists only in this process. Only the slow hash is skipped, and no other check.

A match is answered sooner than a mismatch, which must not make guessing cheaper:

- The cache is only for logins that the password alone completes. Otherwise a quick refusal would confirm the password.
- A client could send a guess and leave unless the answer is quick, or send it while the queue of hashes is full. A
  mismatch therefore removes the entry, and only the completed hash of that guess puts it back.
"""

from __future__ import annotations

import hashlib
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from hmac import compare_digest
from typing import NamedTuple

import trio

from raftmft.wakeups import beat

PURGE_EVERY_S = 60.0
MAX_ACCOUNTS = 65_536
"""Beyond this number, the entry that was used least recently is dropped. Each takes about 300 bytes."""


class _Entry(NamedTuple):
    tag: bytes
    value: bytes
    used_s: float


class VerifiedPasswords:
    """The cache of one node. An entry expires `kept_s()` seconds after its last use.

    In all methods, `inputs` has the password and everything that its verification depends on.
    """

    def __init__(self, kept_s: Callable[[], float]) -> None:
        self._kept_s = kept_s
        self._key = secrets.token_bytes(32)
        self._entries: OrderedDict[str, _Entry] = OrderedDict()
        self._verifying: dict[bytes, trio.Event] = {}

    def __len__(self) -> int:
        return len(self._entries)

    async def check(self, account: str, inputs: tuple[object, ...], verify: Callable[[], Awaitable[bool]]) -> bool:
        """Returns True for the remembered password, and otherwise `await verify()`.

        Simultaneous logins with the correct password share one verification. Each wrong one has its own.
        """
        tag = self._tag(account, inputs)
        if (earlier := self._verifying.get(tag)) is not None:
            await earlier.wait()
        entry = self._take(account)
        if (entry is not None and compare_digest(entry.tag, tag)) or await self._verify(tag, verify):
            self._put(account, _Entry(tag, b"", trio.current_time()))
            return True
        if entry is not None and account not in self._entries:
            self._put(account, entry)
        return False

    def take(self, account: str, inputs: tuple[object, ...]) -> bytes:
        """Removes the account's entry. Returns its value if it is for these inputs, and otherwise b""."""
        entry = self._take(account)
        return entry.value if entry is not None and compare_digest(entry.tag, self._tag(account, inputs)) else b""

    def remember(self, account: str, inputs: tuple[object, ...], value: bytes) -> None:
        """Keeps a value that is slow to compute from a verified password, for `take`."""
        self._put(account, _Entry(self._tag(account, inputs), value, trio.current_time()))

    async def run(self) -> None:
        """Removes expired entries from memory until cancelled. Turning the cache off expires all of them."""
        while True:
            await beat(PURGE_EVERY_S)
            oldest_s = trio.current_time() - self._kept_s()
            for account in [account for account, entry in self._entries.items() if entry.used_s <= oldest_s]:
                del self._entries[account]

    async def _verify(self, tag: bytes, verify: Callable[[], Awaitable[bool]]) -> bool:
        if tag in self._verifying:
            return await verify()
        self._verifying[tag] = trio.Event()
        try:
            return await verify()
        finally:
            self._verifying.pop(tag).set()

    def _tag(self, account: str, inputs: tuple[object, ...]) -> bytes:
        return hashlib.blake2b(ascii((account, inputs)).encode(), key=self._key, digest_size=32).digest()

    def _take(self, account: str) -> _Entry | None:
        entry = self._entries.pop(account, None)
        return None if entry is None or entry.used_s <= trio.current_time() - self._kept_s() else entry

    def _put(self, account: str, entry: _Entry) -> None:
        self._entries[account] = entry
        if len(self._entries) > MAX_ACCOUNTS:
            self._entries.popitem(last=False)
