"""Says how ACME is doing, in the same words for `show`, the status, the panel and `doctor`."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.acme.orders import IS_PAUSED
from raftmft.core.acme.state import AcmeState
from raftmft.node.members.paused import time_text

OFF = "off"
ORDERING = "ordering"
WAITING = "waiting"
FAILED = "failed"
VALID = "valid"
_OVERDUE = "its renewal is overdue; if no order is running, see raftmft task list"


class AcmeHealth(NamedTuple):
    """`problem` has the cause and the next step, or is "". It remains while a failed order is retried."""

    state: str
    problem: str = ""


def health_of(acme: AcmeState, is_paused: bool, now_ms: int) -> AcmeHealth:
    """The first failure is reported, which for a renewal is about a third of the lifetime before the expiry."""
    if not acme.spec:
        return AcmeHealth(OFF)
    is_idle = acme.job is None and acme.failure is None and now_ms < acme.due_ms
    if is_idle and not (acme.window and acme.window.end_ms <= now_ms):
        return AcmeHealth(VALID)
    if is_paused:
        return AcmeHealth(WAITING, IS_PAUSED)
    next_ms = acme.next_order_ms(now_ms)
    limit = acme.limit(now_ms)
    if is_idle:
        return AcmeHealth(
            WAITING,
            f"recent orders delay the replacement until {time_text(next_ms)}; to order now, run "
            "raftmft https acme renew",
        )
    parts = [part for part in (acme.failure.error, acme.failure.advice) if part] if acme.failure else []
    if acme.job or next_ms <= now_ms:
        return AcmeHealth(ORDERING, "; ".join(parts) or _OVERDUE * _is_overdue(acme, now_ms))
    reason = f", because {limit.reason}" if limit and limit.until_ms == next_ms else ""
    parts.append(f"the next attempt is at {time_text(next_ms)}{reason}")
    return AcmeHealth(FAILED if acme.failure else WAITING, "; ".join(parts))


def _is_overdue(acme: AcmeState, now_ms: int) -> bool:
    """Whether a quarter of the time between the planned renewal and the expiry has passed."""
    return (one := acme.certificate) is not None and now_ms >= one.renew_ms + (one.end_ms - one.renew_ms) // 4


def warnings_of(acme: AcmeState) -> list[str]:
    """Returns what is wrong without preventing a renewal."""
    if not acme.window_error:
        return []
    return [f"the CA's renewal information is unavailable, so a revocation would not be noticed: {acme.window_error}"]


def headline(acme: AcmeState, now_ms: int) -> str:
    """Says what is at stake while there is a problem."""
    if acme.certificate is None:
        return "The cluster has no ACME certificate yet"
    if acme.window and acme.window.end_ms <= now_ms < acme.certificate.end_ms:
        reason = acme.window.explanation_url and f" (see {acme.window.explanation_url})"
        return f"The CA wanted the ACME certificate replaced by {time_text(acme.window.end_ms)}{reason}"
    if now_ms < acme.renew_ms:
        return "The ACME account does not have the new settings yet"
    verb = "expires" if now_ms < acme.certificate.end_ms else "expired"
    return f"The ACME certificate {verb} at {time_text(acme.certificate.end_ms)} and has not been replaced"
