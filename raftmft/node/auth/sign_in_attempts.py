"""Limits the rate of failed sign-ins from each address on this node, and records failures in the audit log."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

import trio

from raftmft.core.identity.admins.accounts import actor_of
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.errors import RaftmftError
from raftmft.node.api.operations import TOO_OFTEN, Call
from raftmft.node.auth.recent_secrets import RecentSecrets
from raftmft.node.runtime.errors import Rejected
from raftmft.text.addresses import address_text

MAX_FAILURES = 10
FORGIVEN_EVERY_S = 10.0
MAX_AT_ONCE = 16
MAX_ADDRESSES = 16_384


class SignInAttempts:
    """Counts failed sign-ins. `record` is `Logins.record_refusal`."""

    def __init__(self, record: Callable[..., None]) -> None:
        self._refused: RecentSecrets[tuple[str, str]] = RecentSecrets()
        self._record = record
        self._clean_at: dict[bytes, float] = {}
        self._at_once = 0

    def one(self, call: Call, name: str = "", secret: tuple[object, ...] = ()) -> AbstractContextManager[str]:
        """Like `from_address`, for an administrator's request."""
        return self.from_address(address_text(*call.request.client or ("127.0.0.1", 0)), name, actor_of, secret)

    @contextmanager
    def from_address(
        self, address: str, name: str = "", called: Callable[[str], str] = str, secret: tuple[object, ...] = ()
    ) -> Iterator[str]:
        """Wraps one sign-in attempt and yields the caller's address. Raises Rejected if there were too many attempts.

        The attempt counts as a failure from the start, so that concurrent attempts gain nothing. It is forgiven if it
        succeeds or fails because of a cluster error. The message of any Rejected that it raises goes into the audit
        log, for the user `called(name)`.

        `secret` has everything that decides the attempt. While a client repeats one that was refused, it gets the same
        refusal without another check, which does not count.
        """
        ip = parse_host(address)
        now = trio.current_time()
        key = b"" if ip is None else ip.packed[:8]  # an IPv6 /64 counts as one address
        if (earlier := self._refused.get(key, name, secret)) is not None:
            self._refused.put(earlier, key, name, secret)
            self._record(called(name), address, earlier[1], is_repeated=True)
            raise Rejected(*earlier)
        clean_at = max(now, self._clean_at.get(key, now)) + FORGIVEN_EVERY_S
        if clean_at > now + MAX_FAILURES * FORGIVEN_EVERY_S or self._at_once >= MAX_AT_ONCE:
            self._record(called(""), address, "too many attempts")
            raise Rejected(TOO_OFTEN, "too many sign-in attempts; try again in a minute")
        self._clean_at[key] = clean_at
        if len(self._clean_at) > MAX_ADDRESSES:
            del self._clean_at[next(iter(self._clean_at))]
        self._at_once += 1
        try:
            yield address
        except Rejected as refusal:
            self._record(called(name), address, str(refusal))
            if self._refused.get(key, name, secret) is not None:  # a concurrent attempt has counted
                self._forgive(key)
            elif secret:
                self._refused.put((refusal.code, str(refusal)), key, name, secret)
            raise
        except RaftmftError:
            self._forgive(key)
            raise
        else:
            self._forgive(key)
        finally:
            self._at_once -= 1

    def _forgive(self, key: bytes) -> None:
        if key in self._clean_at:
            self._clean_at[key] -= FORGIVEN_EVERY_S
