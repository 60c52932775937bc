"""Looks up names in threads, and decides how long a caller waits if it can do without the answer.

Behind a proxy, a name is looked up only to check its addresses and to match proxy_bypass, and many such sites drop the
queries for outside names. Silence differs from a slow answer only in hindsight, so the wait follows earlier lookups:

- A name is awaited for MAX_WAIT_S, unless its previous lookup took longer or failed slowly.
- Once SILENT_NAMES different names are unanswered, the others are awaited for a multiple of the slowest recent answer.
  That ends when one of those names is answered, and spares a domain whose latest lookup has found addresses.

Only the wait is shortened. Every use starts a lookup or joins the running one, so a prompt answer always counts, and a
late one counts from the next use. Without an answer, the name's previous addresses apply: an outage neither admits a
refused name nor sends an internal one to the proxy.

A lookup cannot be interrupted. Each kind has its own daemon threads, so that those which are likely to
hang cannot delay the others, or the end of the process.
"""

from __future__ import annotations

import ipaddress
import logging
import math
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, field

from raftmft.outbound import dialer

log = logging.getLogger(__name__)

MAX_WAIT_S = 5.0
MIN_WAIT_S = 0.25
SILENT_WAIT_S = 0.1
"""For a name that was not answered in time. It is enough for a resolver that has recovered."""
SLOW_FAILURE_S = 0.5
SLOWEST_ANSWER_FACTOR = 3
SILENT_NAMES = 3
RECENT_S = 3600.0
MAX_ADDRESS_AGE_S = 86_400.0
MAX_NAMES = 20_000
MAX_THREADS = 32
MAX_THREADS_FOR_NEW_NAMES = 256


@dataclass(slots=True)
class Lookup:
    """One query, which concurrent callers share. Each waits for `begun`, and then at most `left_s` for `answer`."""

    host: str
    is_essential: bool
    limit_s: float = MAX_WAIT_S
    previous: list[str] = field(default_factory=list)
    begun: Future[float] = field(default_factory=Future)
    """The time from which the limit runs. If nothing is known of the name, waiting for a thread does not count."""
    answer: Future[list[str] | None] = field(default_factory=Future)
    """None if no DNS server has answered."""


@dataclass(slots=True)
class _History:
    addresses: list[str] = field(default_factory=list)
    answered_s: float = -math.inf
    is_silent: bool = False


@dataclass(slots=True)
class _Pool:
    free_threads: int
    queue: deque[Lookup] = field(default_factory=deque)


class Resolver:
    """The lookups of one process. Any thread may use it, and only `addresses_in_time` blocks."""

    def __init__(
        self, query: Callable[[str], list[str] | None] = dialer.query, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._query = query
        self._clock = clock
        self._lock = threading.Lock()
        self._pending: dict[tuple[str, bool], Lookup] = {}
        self._histories: OrderedDict[str, _History] = OrderedDict()
        self._unanswered: OrderedDict[str, float] = OrderedDict()
        self._answered_domains: set[str] = set()
        self._slowest_s: dict[int, float] = {}  # by period of RECENT_S
        self._logged_s = -math.inf
        self._essential, self._known, self._silent = (_Pool(MAX_THREADS) for _ in range(3))
        self._new = _Pool(MAX_THREADS_FOR_NEW_NAMES)

    def start(self, host: str, *, is_essential: bool = False) -> Lookup:
        """Starts or joins a lookup. It `is_essential` unless a proxy can resolve the name instead."""
        lookup = Lookup(host.lower(), is_essential)
        with suppress(ValueError):
            lookup.answer.set_result([str(ipaddress.ip_address(host))])
            lookup.begun.set_result(self._clock())
            return lookup
        with self._lock:
            if pending := self._pending.get((lookup.host, is_essential)):
                return pending
            history = self._history(lookup.host)
            lookup.previous = self._previous(lookup.host)
            if history.is_silent:
                lookup.limit_s = SILENT_WAIT_S
            elif not is_essential and _domain_of(lookup.host) not in self._answered_domains:
                lookup.limit_s = self._usual_limit_s()
            if history.is_silent or lookup.previous:
                lookup.begun.set_result(self._clock())
            pool = self._pool_for(lookup, history)
            if pool.free_threads:
                threading.Thread(target=self._serve, args=(pool,), name="lookup", daemon=True).start()
                pool.free_threads -= 1
            pool.queue.append(lookup)
            self._pending[lookup.host, is_essential] = lookup
        return lookup

    def left_s(self, lookup: Lookup) -> float:
        """Returns how much longer to wait for a lookup that has begun."""
        return max(0.0, lookup.begun.result() + lookup.limit_s - self._clock())

    def conclude(self, lookup: Lookup) -> list[str]:
        """Returns the addresses that are known after the wait, if any."""
        with self._lock:
            if lookup.answer.done():
                found = lookup.answer.result()
                return list(lookup.previous if found is None else found)
            if lookup.limit_s == MAX_WAIT_S:
                self._note_unanswered(lookup.host)
            return list(lookup.previous)

    def addresses_in_time(self, lookup: Lookup) -> list[str]:
        """Waits in this thread, and then concludes."""
        wait([lookup.answer], self.left_s(lookup))
        return self.conclude(lookup)

    def _previous(self, host: str) -> list[str]:
        """A name in a domain is the same with and without a final dot. A single label is subject to the search list."""
        bare = host.rstrip(".")
        for name in (host, bare, f"{bare}.") if _domain_of(host) else (host,):
            if (history := self._histories.get(name)) and self._clock() - history.answered_s < MAX_ADDRESS_AGE_S:
                return history.addresses
        return []

    def _pool_for(self, lookup: Lookup, history: _History) -> _Pool:
        if lookup.is_essential:
            return self._essential
        if lookup.previous:
            return self._known
        return self._silent if history.is_silent else self._new

    def _usual_limit_s(self) -> float:
        if sum(self._clock() - at_s < RECENT_S for at_s in self._unanswered.values()) < SILENT_NAMES:
            return MAX_WAIT_S
        return min(MIN_WAIT_S + SLOWEST_ANSWER_FACTOR * max(self._slowest_s.values(), default=0.0), MAX_WAIT_S)

    def _history(self, host: str) -> _History:
        history = self._histories.setdefault(host, _History())
        self._histories.move_to_end(host)
        if len(self._histories) > MAX_NAMES:
            self._histories.popitem(last=False)
        return history

    def _serve(self, pool: _Pool) -> None:
        while True:
            with self._lock:
                if not pool.queue:
                    pool.free_threads += 1
                    return
                lookup = pool.queue.popleft()
            begun_s = self._clock()
            if not lookup.begun.done():
                lookup.begun.set_result(begun_s)
            try:
                found = self._query(lookup.host)
            except Exception as error:  # a bug, which the callers must see instead of waiting forever
                with self._lock:
                    self._pending.pop((lookup.host, lookup.is_essential)).answer.set_exception(error)
                continue
            with self._lock:
                self._record(lookup.host, found, self._clock() - begun_s)
                self._pending.pop((lookup.host, lookup.is_essential)).answer.set_result(found)

    def _record(self, host: str, found: list[str] | None, took_s: float) -> None:
        history = self._history(host)
        now_s = self._clock()
        was_silent = history.is_silent
        history.is_silent = took_s >= (MAX_WAIT_S if found else SLOW_FAILURE_S)
        # After a timeout, the C library may go on to a search domain, and report that the name does not exist there.
        if found is None or (not found and took_s >= MAX_WAIT_S):
            if history.is_silent:
                self._note_unanswered(host)
            return
        history.addresses = found
        history.answered_s = now_s
        if found and (was_silent or host in self._unanswered):
            self._unanswered.clear()
        if found and len(self._answered_domains) < MAX_NAMES:
            self._answered_domains.add(_domain_of(host))
        period = int(now_s // RECENT_S)
        self._slowest_s = {
            period - 1: self._slowest_s.get(period - 1, 0.0),
            period: max(self._slowest_s.get(period, 0.0), took_s),
        }

    def _note_unanswered(self, host: str) -> None:
        self._answered_domains.discard(_domain_of(host))
        self._unanswered[host] = now_s = self._clock()
        self._unanswered.move_to_end(host)
        if len(self._unanswered) > SILENT_NAMES:
            self._unanswered.popitem(last=False)
        if now_s - self._logged_s >= RECENT_S:
            self._logged_s = now_s
            log.info("the DNS server does not answer for %s; behind a proxy, such names are left to the proxy", host)


def _domain_of(host: str) -> str:
    return host.rstrip(".").partition(".")[2]


shared = Resolver()
