"""Limits the rate of the audit records of failures, without losing count of any failure. It performs no I/O.

Each record costs one token from the buckets of its session, its user and the node. A failure is recorded in the most
specific way that the buckets allow:

1. It gets its own record at once, unless its session has already had an identical failure.
2. An identical failure is added to a *count*, which costs the same tokens, and becomes one record after COUNT_S.
3. If the session has no tokens, the failure is added to the session's count for its kind and reason.
4. If the user has none either, it is added to the user's count. A client therefore gains nothing by reconnecting.
5. If the node has none, it is added to the node's count for its kind and reason, which is free.

A count keeps the fields that all its failures share. While the cluster takes no records, they wait here, and no tokens
are granted once MAX_WAITING do. Memory is thus limited, and the totals are still correct.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Hashable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.immutable import immutable


class Rate(NamedTuple):
    """A token bucket's size, and the tokens that it gains per second."""

    burst: int
    per_s: float


SESSION_RATE = Rate(100, 0.5)
USER_RATE = Rate(500, 1.0)
NODE_RATE = Rate(5000, 20.0)
COUNT_S = 10.0
MAX_WAITING = 5000
"""Limits the records and counts that are not committed yet, apart from the node's own counts."""
MAX_USERS = 10_000
"""Limits the users whose buckets are kept. The bucket that was unused for the longest time is dropped."""
MAX_SEEN = 128
"""Limits the different failures that are remembered for each session."""
VARIOUS = "too many failures to list individually"


@immutable
class Failed:
    """One failure, or `times` of them. The fields in which those differ are None."""

    kind: str
    reason: str
    detail: str
    user: str | None
    address: str | None
    session: int | None
    path: Path | None
    size: int | None = None
    upload: int = 0
    times: int = 1

    def plus(self, other: Failed) -> Failed:
        """Returns the count that includes one more failure of the same kind and reason."""
        is_same_user = self.user == other.user
        is_same_path = is_same_user and self.path == other.path
        return replace(
            self,
            times=self.times + 1,
            upload=0,
            user=self.user if is_same_user else None,
            detail=self.detail if is_same_path and self.detail == other.detail else VARIOUS,
            address=self.address if self.address == other.address else None,
            session=self.session if self.session == other.session else None,
            path=self.path if is_same_path else None,
            size=self.size if self.size == other.size else None,
        )


class _Bucket:
    def __init__(self, rate: Rate) -> None:
        self._rate = rate
        self._at_s = float("-inf")
        self.tokens = 0.0

    def refill(self, now_s: float) -> None:
        self.tokens = min(self._rate.burst, self.tokens + (now_s - self._at_s) * self._rate.per_s)
        self._at_s = now_s


@dataclass(slots=True)
class _Session:
    bucket: _Bucket
    seen: set[int] = field(default_factory=set)
    """The hashes of its failures that have had their own records."""
    counts: set[Hashable] = field(default_factory=set)


@dataclass(slots=True)
class _Count:
    failed: Failed
    due_s: float
    owner: _Session | None


class FailureLimiter:
    """Turns the failures of one node into a limited number of records. Times are in seconds, from a monotonic clock."""

    def __init__(self) -> None:
        self.ready: deque[Failed] = deque()
        """The records to commit, oldest first. The caller removes them."""
        self._counts: OrderedDict[Hashable, _Count] = OrderedDict()
        self._sessions: dict[int | None, _Session] = {}
        self._users: OrderedDict[str | None, _Bucket] = OrderedDict()
        self._node = _Bucket(NODE_RATE)
        self.only_counts = False
        """Whether no tokens are granted, because the disks have almost no space for records."""

    def add(self, failed: Failed, now_s: float) -> None:
        """Adds one failure of a live session."""
        if (session := self._sessions.get(failed.session)) is None:
            session = self._sessions[failed.session] = _Session(_Bucket(SESSION_RATE))
        buckets = [session.bucket, self._bucket_of(failed.user), self._node]
        cause = (failed.kind, failed.reason)
        exact = (*cause, failed.session, failed.path, failed.detail)
        if hash(exact) not in session.seen and exact not in self._counts and self._take(buckets, now_s):
            if len(session.seen) >= MAX_SEEN:
                session.seen.clear()
            session.seen.add(hash(exact))
            self.ready.append(failed)
            return
        choices: list[tuple[Hashable, list[_Bucket], _Session | None]] = [
            (exact, buckets, session),
            ((*cause, failed.session), buckets[1:], session),
            ((*cause, failed.user), buckets[2:], None),
            (cause, [], None),
        ]
        for key, payers, owner in choices:
            if (count := self._counts.get(key)) is not None:
                count.failed = count.failed.plus(failed)
                return
            if not payers or self._take(payers, now_s):
                self._counts[key] = _Count(failed, now_s + COUNT_S, owner)
                if owner is not None:
                    owner.counts.add(key)
                return

    @property
    def next_due_s(self) -> float:
        """When the oldest count becomes a record, or infinity if there is none."""
        return next((count.due_s for count in self._counts.values()), float("inf"))

    def release_due(self, now_s: float) -> None:
        """Turns the counts that are due into records. Call it only while the cluster takes records."""
        while self._counts and self.next_due_s <= now_s:
            self._release(next(iter(self._counts)))

    def end_session(self, session: int) -> bool:
        """Turns a session's counts into records, and forgets the session. Returns whether it had any failure."""
        if (ended := self._sessions.pop(session, None)) is None:
            return False
        for key in sorted(ended.counts, key=lambda key: self._counts[key].due_s):
            self._release(key)
        return True

    def _release(self, key: Hashable) -> None:
        count = self._counts.pop(key)
        if count.owner is not None:
            count.owner.counts.remove(key)
        self.ready.append(count.failed)

    def _bucket_of(self, user: str | None) -> _Bucket:
        bucket = self._users.setdefault(user, _Bucket(USER_RATE))
        self._users.move_to_end(user)
        if len(self._users) > MAX_USERS:
            self._users.popitem(last=False)
        return bucket

    def _take(self, buckets: list[_Bucket], now_s: float) -> bool:
        """Takes a token from each bucket, or none at all."""
        if self.only_counts:
            return False
        for bucket in buckets:
            bucket.refill(now_s)
        if len(self.ready) + len(self._counts) >= MAX_WAITING or any(bucket.tokens < 1 for bucket in buckets):
            return False
        for bucket in buckets:
            bucket.tokens -= 1
        return True
