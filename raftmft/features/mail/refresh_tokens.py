"""Keeps the refresh token that a provider issues in place of the previous one (RFC 6749, section 6).

A provider may revoke the whole grant if a token is used twice, so a member takes a lease before it uses one. The newest
token is stored apart from the configured one, which `export` and `apply` continue to see. It is sealed under a name
that depends on the configured token and its receiver, so it stops applying exactly when one of those changes.
"""

from __future__ import annotations

import hashlib
import secrets
from contextlib import suppress

import trio

from raftmft.cluster.certificates import SealBroken
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.commands import MailTokenLease, MailTokenRelease
from raftmft.core.mail.server import rotated_token, stored_server
from raftmft.errors import RaftmftError
from raftmft.features.mail import model
from raftmft.features.mail.oauth import Options, Request
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.oauth import Grant
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch

MAX_REQUEST_S = 20.0
RETRY_S = 1.0
LEASE_ATTEMPTS = 20
RELEASE_ATTEMPTS = 3


class RefreshTokens:
    """Makes requests with the newest refresh token, for one caller at a time."""

    def __init__(self, machine: Machine, epoch: Epoch, vault: Sealer) -> None:
        self._machine = machine
        self._epoch = epoch
        self._vault = vault
        self._holder = secrets.token_hex(8)
        self._uncommitted: MailTokenRelease | None = None

    async def exchange(self, options: Options, request: Request) -> Grant:
        """Returns the result of `request`, once its refresh token is committed. Raises Failed or RaftmftError.

        Cancellation waits for a request that has begun, because its answer may have the only valid token.
        """
        if not options.get("refresh_token"):
            return await request(options)
        await self._release()
        await self._lease()
        name = _sealed_as(options)
        before = rotated_token(self._machine.settings)
        after = b""
        try:
            token = self._newest(name, before)
            with trio.move_on_after(MAX_REQUEST_S) as limit:
                limit.shield = True
                grant = await request({**options, "refresh_token": token})
                if grant.refresh_token not in ("", token):
                    after = await self._vault.seal(name, grant.refresh_token.encode())
                return grant
            raise Failed(f"the OAuth provider did not answer within {MAX_REQUEST_S:.0f} s; check the token URL")
        finally:
            self._uncommitted = MailTokenRelease(self._holder, before, after)
            with trio.CancelScope(shield=True):
                await self._release()

    def _newest(self, name: str, rotated: bytes) -> str:
        stored = stored_server(self._machine.settings)
        configured = stored.spec | model.secrets_of(stored, self._vault) if stored else {}
        if _sealed_as(configured) != name:
            raise Failed("the mail server's login was changed meanwhile; try again")
        with suppress(SealBroken):
            return self._vault.open(name, rotated).decode()
        return str(configured["refresh_token"])

    async def _lease(self) -> None:
        for _ in range(LEASE_ATTEMPTS):
            if (await self._epoch.value(MailTokenLease(self._holder)))["granted"]:
                return
            await trio.sleep(RETRY_S)
        raise Failed("another member is renewing the OAuth token; try again in a minute")

    async def _release(self) -> None:
        """If this fails, the token stays in memory for the next exchange."""
        for attempts_left in reversed(range(RELEASE_ATTEMPTS)):
            try:
                if self._uncommitted is not None:
                    await self._epoch.value(self._uncommitted)
                self._uncommitted = None
                return
            except RaftmftError:
                if not attempts_left:
                    raise
                await trio.sleep(RETRY_S)


def _sealed_as(options: Options) -> str:
    origin = ascii([options.get(name) for name in ("token_url", "client_id", "refresh_token")])
    return f"refresh token {hashlib.sha256(origin.encode()).hexdigest()}"
