"""Decides when the leader asks the CA for renewal information (RFC 9773), and commits what has changed.

The time of the next request is kept only in memory, so that an unchanged answer costs no log entry. A new leader
therefore asks at once, as does a restarted one.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from raftmft.core.acme.commands import AcmeRenewalInfo
from raftmft.core.acme.state import AcmeState, Window
from raftmft.features.base import Node

log = logging.getLogger(__name__)

MIN_WAIT_S = 60.0
DEFAULT_WAIT_S = 6 * 3600.0
MAX_WAIT_S = 24 * 3600.0
RETRIES_S = (60.0, 600.0, 6000.0)
"""The waits after consecutive errors, before DEFAULT_WAIT_S applies."""
QUIET_ERRORS = 2
"""This many consecutive temporary errors are only logged."""


class Reading(NamedTuple):
    """The result of one request. It has neither a window nor an error if the CA offers no renewal information."""

    begin_ms: int = 0
    start_ms: int = 0
    end_ms: int = 0
    explanation_url: str = ""
    error: str = ""
    is_temporary: bool = False
    retry_after_s: float = 0


class RenewalPoller:
    """`ask` gets the digest of the certificate, and raises RaftmftError if the cluster has interrupted it."""

    def __init__(self, node: Node, ask: Callable[[str], Awaitable[Reading]]) -> None:
        self._node = node
        self._settings = node.state.machine.settings
        self._ask = ask
        self._asked_for: object = None
        self._asked_ms = self._next_ms = self._errors = 0
        self._uncommitted: Reading | None = None

    async def poll_if_due(self) -> None:
        """Raises RaftmftError."""
        acme = AcmeState.read(self._settings)
        settings = self._settings
        if (certificate := acme.certificate) is None:
            return
        now_ms = self._node.driver.cluster_time_ms()
        if settings.is_paused or certificate.end_ms <= now_ms or certificate.directory != acme.spec["directory"]:
            return
        subject = certificate.digest, acme.spec["ca"]
        if subject != self._asked_for or not self._asked_ms - MIN_WAIT_S * 1000 <= now_ms < self._next_ms:
            self._schedule(await self._ask(certificate.digest))
            self._asked_for = subject
        if (one := self._uncommitted) and _is_news(one, acme, now_ms):
            await self._node.epoch.execute(
                AcmeRenewalInfo(
                    certificate.digest, one.begin_ms, one.start_ms, one.end_ms, one.explanation_url, one.error
                )
            )
        self._uncommitted = None

    def _schedule(self, reading: Reading) -> None:
        self._errors = self._errors + 1 if reading.error else 0
        wait_s = reading.retry_after_s or DEFAULT_WAIT_S
        if reading.error:
            log.warning("the CA's renewal information is unavailable: %s", reading.error)
            is_retried = reading.is_temporary and self._errors <= len(RETRIES_S)
            wait_s = max(reading.retry_after_s, RETRIES_S[self._errors - 1] if is_retried else DEFAULT_WAIT_S)
        self._asked_ms = self._node.driver.cluster_time_ms()
        self._next_ms = self._asked_ms + int(min(max(wait_s, MIN_WAIT_S), MAX_WAIT_S) * random.uniform(1000, 1010))
        self._uncommitted = None if reading.is_temporary and self._errors <= QUIET_ERRORS else reading


def _is_news(reading: Reading, acme: AcmeState, now_ms: int) -> bool:
    old = acme.window
    new = Window(reading.start_ms, reading.end_ms, reading.explanation_url)
    if reading.error or acme.window_error:
        return not (reading.error and acme.window_error)
    if old and max(old.end_ms, new.end_ms) <= now_ms:  # the window of a revoked certificate moves with the CA's clock
        return old.explanation_url != new.explanation_url
    return bool(new.end_ms) and new != old
