"""Runs the programs that print S3 credentials, and keeps their results in memory for all jobs of this node.

Nothing that a program prints is repeated in an error, not even its standard error. Errors reach the replicated state
and the audit log, and the trace of a script would contain the keys.
"""

from __future__ import annotations

import functools
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import astuple, replace
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.node.egress import running
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.s3 import credentials
from raftmft.outbound.s3.credentials import Credentials

log = logging.getLogger(__name__)

MAX_RUN_S = 30.0
MAX_PROGRAMS = 16_384
RENEW_BEFORE_S = 15 * 60.0
"""Credentials are renewed this long before they expire, but not in the first half of their remaining time."""
MAX_KEPT_S = 3600.0
"""The program runs at least this often while it is needed, also for credentials that do not expire."""
MIN_PAUSE_S = 5.0
"""A program that has failed, or whose credentials were refused, is not run again sooner."""
RETRY_S = 60.0
"""The pause after a failure, while the previous credentials are still valid."""


class Program:
    """One command, and its latest result. `run` raises Failed."""

    def __init__(
        self, command: str, run: Callable[[Sequence[str]], Awaitable[running.Ran]], *, limit_s: float = MAX_RUN_S
    ) -> None:
        self._words = credentials.words_of(command)
        self._run = run
        self._limit_s = limit_s
        self._lock = trio.Lock()
        self._issued = Credentials("", "", until_s=0)
        self._renew_s = 0.0
        self._ran_s = 0.0
        self._error = ""

    async def get(self, refused: str = "") -> Credentials:
        """Returns valid credentials, and avoids those with the access key `refused`. Raises RaftmftError."""
        if not refused and time.time() < self._renew_s:  # also while another job renews them
            return replace(self._issued, until_s=self._renew_s)
        async with self._lock:
            now_s = time.time()
            is_refused = bool(refused) and refused == self._issued.access_key
            is_paused = 0 <= now_s - self._ran_s < MIN_PAUSE_S
            is_due = now_s >= self._renew_s
            if (is_due and not self._error) or ((is_due or is_refused) and not is_paused):
                await self._renew()
            if self._error and (is_refused or time.time() >= self._issued.until_s):
                raise RaftmftError(self._error)
            return replace(self._issued, until_s=self._renew_s)

    async def _renew(self) -> None:
        self._renew_s = min(self._issued.until_s, time.time() + RETRY_S)  # remains if the job is cancelled
        try:
            self._issued = await self._fetch()
            self._error = ""
        except Failed as failure:
            self._error = str(failure)
        self._ran_s = time.time()
        left_s = self._issued.until_s - self._ran_s
        if self._error and left_s > 0:
            log.warning("the previous S3 credentials remain in use, because %s", self._error)
        kept_s = min(left_s / 2, RETRY_S) if self._error else max(left_s / 2, left_s - RENEW_BEFORE_S)
        self._renew_s = self._ran_s + min(kept_s, MAX_KEPT_S)

    async def _fetch(self) -> Credentials:
        name = f"the credential process {self._words[0]}"
        try:
            with trio.fail_after(self._limit_s):
                ran = await self._run(self._words)
        except trio.TooSlowError:
            raise Failed(
                f"{name} did not finish within {self._limit_s:g} s and was killed; check that it asks for "
                "no input and can reach its service"
            ) from None
        except Failed as failure:
            raise Failed(f"the credential process failed: {failure}") from None
        if ran.status:
            how = f"exited with status {ran.status}" if ran.status > 0 else f"was killed by signal {-ran.status}"
            raise Failed(f"{name} {how}; run it on that host, with the same user and environment, to see its message")
        try:
            issued = credentials.parse(ran.output)
        except ValueError as error:
            raise Failed(f"{name} printed {error}; see the format of AWS's credential_process") from None
        if issued.until_s <= time.time():
            raise Failed(f"{name} printed credentials that have expired; check its cache and this host's clock")
        return issued


@functools.lru_cache(MAX_PROGRAMS)
def allowed(settings: Settings, command: str) -> Program:
    """Returns the program for a command, which runs only if the host's settings allow it."""
    return Program(command, functools.partial(running.run_allowed, settings))


def answers(settings: Settings) -> dict[str, Callable[..., Awaitable[Any]]]:
    """Returns the answer to the question of a child process that needs credentials."""

    async def answer(command: str, refused: str) -> tuple[Any, ...]:
        return astuple(await allowed(settings, command).get(refused))

    return {credentials.QUESTION: answer}
