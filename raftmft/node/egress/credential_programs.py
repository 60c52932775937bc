"""Gets S3 credentials from programs and Azure tokens from their endpoints, and keeps them in memory for all jobs.

Nothing that a program prints is repeated in an error, not even its standard error. Errors reach the replicated state
and the audit log, and the trace of a script would contain the keys.
"""

from __future__ import annotations

import functools
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import astuple, replace
from typing import Any

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.errors import RaftmftError
from raftmft.node.egress import oauth, running
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.buckets import credentials
from raftmft.outbound.buckets.azure_login import SCOPE
from raftmft.outbound.buckets.credentials import Credentials, Principal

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


class CredentialSource(ABC):
    """Something that issues credentials, and its latest result."""

    def __init__(self) -> None:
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
            log.warning("the previous credentials remain in use, because %s", self._error)
        kept_s = min(left_s / 2, RETRY_S) if self._error else max(left_s / 2, left_s - RENEW_BEFORE_S)
        self._renew_s = self._ran_s + min(kept_s, MAX_KEPT_S)

    @abstractmethod
    async def _fetch(self) -> Credentials:
        """Returns new credentials within a limited time. Raises Failed."""


class Tokens(CredentialSource):
    """The access tokens of an Azure service principal."""

    def __init__(self, machine: Machine | None, settings: Settings, principal: Principal) -> None:
        super().__init__()
        form = {
            "grant_type": "client_credentials",
            "client_id": principal.client_id,
            "client_secret": principal.secret,
            "scope": SCOPE,
        }
        advice = "check the tenant, the client ID and the client secret, which may have expired"
        self._url = principal.token_url
        self._request = functools.partial(oauth.request_grant, machine, settings, self._url, form, principal.ca, advice)

    async def _fetch(self) -> Credentials:
        began_s = time.time()
        with trio.move_on_after(MAX_RUN_S):
            grant = await self._request()
            return Credentials(grant.access_token, "", until_s=began_s + grant.lifetime_s)
        raise Failed(f"{self._url} did not answer within {MAX_RUN_S:g} s; check the firewall and the proxy")


class Program(CredentialSource):
    """One command. `run` raises Failed."""

    def __init__(
        self, command: str, run: Callable[[Sequence[str]], Awaitable[running.Ran]], *, limit_s: float = MAX_RUN_S
    ) -> None:
        super().__init__()
        self._words = credentials.words_of(command)
        self._run = run
        self._limit_s = limit_s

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


@functools.lru_cache(MAX_PROGRAMS)
def _tokens(machine: Machine | None, settings: Settings, principal: Principal) -> Tokens:
    return Tokens(machine, settings, principal)


def source_of(machine: Machine | None, settings: Settings, issuer: str | Sequence[str]) -> CredentialSource:
    """Returns the source of an Issuer. Without a `machine`, a token endpoint may have any address."""
    return allowed(settings, issuer) if isinstance(issuer, str) else _tokens(machine, settings, Principal(*issuer))


def answers(machine: Machine | None, settings: Settings) -> dict[str, Callable[..., Awaitable[Any]]]:
    """Returns the answer to the question of a child process that needs credentials."""

    async def answer(issuer: str | Sequence[str], refused: str) -> tuple[Any, ...]:
        return astuple(await source_of(machine, settings, issuer).get(refused))

    return {credentials.QUESTION: answer}
