"""When a certificate is renewed, and when a failed order is retried, as Let's Encrypt's integration guide recommends.

`apply` has no randomness, so times are spread by the hash of something that differs between clusters.
"""

from __future__ import annotations

from zlib import crc32

from raftmft.core.acme.state import HOUR_MS, ISSUED, AcmeCertificate, AcmeState, Window
from raftmft.core.validity import DAY_MS

MINUTE_MS = 60_000
RETRIES_MS = (MINUTE_MS, 10 * MINUTE_MS, 100 * MINUTE_MS, DAY_MS)
SHORT_LIFETIME_MS = 10 * DAY_MS
MAX_ORDER_AGE_MS = 2 * DAY_MS


def default_renewal_ms(begin_ms: int, end_ms: int, chain: str) -> int:
    """Returns a time shortly before a third of the lifetime is left, or half of a short one."""
    lifetime_ms = end_ms - begin_ms
    return end_ms - lifetime_ms // (2 if lifetime_ms < SHORT_LIFETIME_MS else 3) - _part_of(lifetime_ms // 100, chain)


def suggested_renewal_ms(acme: AcmeState, certificate: AcmeCertificate, begin_ms: int, window: Window) -> int:
    """Returns a time in the CA's window, with two exceptions.

    It leaves 30% of the lifetime, so that the renewal precedes the warnings of core/validity.py. And each certificate
    of the past week delays it further, so that a CA that wants every certificate replaced at once causes no loop.
    """
    lifetime_ms = certificate.end_ms - begin_ms
    latest_ms = min(window.end_ms, max(certificate.end_ms - lifetime_ms * 3 // 10, certificate.renew_ms))
    chosen_ms = latest_ms - _part_of(latest_ms - window.start_ms, certificate.chain)
    issued = [one.time_ms for one in acme.history if one[:3] == (ISSUED, certificate.directory, certificate.names)]
    earliest_ms = issued[-1] + min(_retry_ms(len(issued) - 1), lifetime_ms // 8) if len(issued) > 1 else begin_ms
    return max(chosen_ms, min(earliest_ms, certificate.renew_ms))


def backoff_ms(acme: AcmeState, failures: int, now_ms: int, *, is_invalid: bool) -> int:
    """Returns the wait after consecutive failures. It shrinks to an hour near the expiry and the window's end.

    It is also at most an hour while a certificate is missing or requested, unless the order `is_invalid`, because
    Let's Encrypt suspends a name whose validation fails too often.
    """
    caps_ms = [max(HOUR_MS, abs(one.end_ms - now_ms) // 16) for one in (acme.certificate, acme.window) if one]
    current = acme.certificate
    is_covered = current and now_ms < current.end_ms and set(acme.spec["names"]) <= set(current.names)
    if (acme.is_requested or not is_covered) and not is_invalid:  # a lost key also causes a request
        caps_ms.append(HOUR_MS)
    wait_ms = min([_retry_ms(failures), *caps_ms])
    return wait_ms + _part_of(wait_ms // 10, str(now_ms))


def max_order_age_ms(acme: AcmeState) -> int:
    """Returns how long retries continue one order. A stuck one must leave time for others before the expiry."""
    if acme.certificate is None or (acme.order and acme.order.is_issued):
        return MAX_ORDER_AGE_MS
    return min(max((acme.certificate.end_ms - acme.certificate.renew_ms) // 4, HOUR_MS), MAX_ORDER_AGE_MS)


def level_13_backoff_ms(failures: int) -> int:
    """Returns the wait that 0.4.0 computes."""
    return min(15 * MINUTE_MS << min(failures - 1, 10), 6 * HOUR_MS)


def _retry_ms(number: int) -> int:
    return RETRIES_MS[min(number, len(RETRIES_MS)) - 1]


def _part_of(period_ms: int, seed: str) -> int:
    return max(period_ms, 0) * crc32(seed.encode()) >> 32
