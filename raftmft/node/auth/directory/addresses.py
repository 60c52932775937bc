"""Tries the addresses of one server name in turn. An Active Directory domain has one for each controller.

An address that is not the last has half of the remaining time for its first answer, and then all of it. A silent one
thus leaves time for the others, and a slow query is not cut short. The addresses of a name are equivalent, so one that
has failed stays behind the others until they fail too.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from concurrent.futures import wait

from raftmft.errors import NotApplied
from raftmft.node.auth.directory.entries import BindRefused
from raftmft.outbound import dialer, resolver
from raftmft.text.addresses import address_text

log = logging.getLogger(__name__)

MAX_FAILED = 1024
_failed_s: dict[tuple[str, int], float] = {}
_lock = threading.Lock()


def in_turn[T](host: str, port: int, deadline_s: float, attempt: Callable[[str, float], T]) -> T:
    """Returns the first result of `attempt(address, first_answer_by_s)`, or raises NotApplied. It blocks.

    Times are those of `time.monotonic`.
    """
    addresses = sorted(_look_up(host, deadline_s), key=lambda address: _failed_s.get((address, port), 0.0))
    del addresses[dialer.MAX_ADDRESSES :]
    reasons = []
    while True:
        address = addresses.pop(0)
        try:
            result = attempt(address, (time.monotonic() + deadline_s) / 2 if addresses else deadline_s)
        except BindRefused:  # the others would refuse it too, and each refusal counts toward a lockout
            raise
        except NotApplied as error:
            is_news = _note_failure(address, port)
            reasons.append(str(error))
            if not addresses or time.monotonic() >= deadline_s:
                raise NotApplied("; ".join(dict.fromkeys(reasons))) from None
            if is_news:
                server = address_text(address, port)
                log.warning("LDAP server %s at %s: %s; trying its next address", host, server, error)
        else:
            with _lock:
                _failed_s.pop((address, port), None)
            return result


def _look_up(host: str, deadline_s: float) -> list[str]:
    """A silent domain controller is often the first DNS server too, so a slow lookup yields the previous addresses."""
    lookup = resolver.shared.start(host, is_essential=True)
    left_s = deadline_s - time.monotonic()
    wait([lookup.answer], min(lookup.limit_s, left_s / 2) if lookup.previous else left_s)
    if not (addresses := resolver.shared.conclude(lookup)):
        raise NotApplied(f"the host name {host} cannot be resolved")
    return addresses


def _note_failure(address: str, port: int) -> bool:
    """Returns whether the address was not known to fail."""
    with _lock:
        if len(_failed_s) >= MAX_FAILED:
            _failed_s.clear()
        is_news = (address, port) not in _failed_s
        _failed_s[address, port] = time.monotonic()
    return is_news
