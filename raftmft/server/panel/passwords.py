"""Sign-in with a password and a one-time code, and the invitations through which administrators set up both.

A wrong name, password or code gets the same response after the same steps. Only the audit log distinguishes them.
"""

from __future__ import annotations

import base64
import secrets
from typing import Any

import trio
from starlette.responses import JSONResponse

from raftmft.cluster.certificates import SealBroken
from raftmft.core.identity.admins.accounts import AdminRow, actor_of
from raftmft.core.identity.admins.commands import AdminSignIn, AdminTry
from raftmft.core.identity.credentials.password_policy import length_of
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.credentials.totp import STEP_MS
from raftmft.core.identity.refusals import WRONG_CODE, WRONG_PASSWORD
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ANYBODY, TOO_OFTEN, ApiOperation, Call
from raftmft.node.api.tokens import Tokens
from raftmft.node.auth import totp
from raftmft.node.auth.logins import DUMMY_HASH, hash_password, stale_epoch_as_outage, verify
from raftmft.node.auth.new_passwords import MAX_PASSWORD_BYTES
from raftmft.node.auth.sign_in_attempts import SignInAttempts
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.server.panel.tickets import Tickets

LEAST_PASSWORD_CHARS = 12
WRONG = "incorrect name, password or one-time code; each code can be used only once"


class Passwords:
    """The routes for password sign-in and invitations. Only one password is hashed at a time."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        vault: Vault,
        tokens: Tokens,
        tickets: Tickets,
        attempts: SignInAttempts,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._vault = vault
        self._tokens = tokens
        self._tickets = tickets
        self._attempts = attempts
        self._hashing = trio.CapacityLimiter(1)

    def operations(self) -> list[ApiOperation]:
        """Returns the sign-in and invitation routes."""
        name, password, code, token, seed = (
            Field(name, "text", "", required=True, most=MAX_PASSWORD_BYTES // 4)
            for name in ("name", "password", "code", "token", "seed")
        )
        return [
            ApiOperation("POST", "/panel/sign-in", "Sign in", self._sign_in, role=ANYBODY, body=(name, password, code)),
            ApiOperation(
                "POST",
                "/panel/invitation",
                "Get the invited name and a TOTP secret",
                self._offer,
                role=ANYBODY,
                body=(token,),
            ),
            ApiOperation(
                "PUT",
                "/panel/invitation",
                "Accept an invitation",
                self._accept,
                role=ANYBODY,
                body=(token, password, seed, code),
            ),
        ]

    async def _sign_in(self, call: Call) -> Any:
        name = composed(call.body["name"].strip())
        known = self._state.machine.admins.get(name)
        secret = (call.body["password"], call.body["code"], known and (known.password_hash, known.enabled))
        try:
            with self._attempts.one(call, name, secret) as address, stale_epoch_as_outage():
                row = await self._proven(name, call.body["password"])
                step = await self._step(row, self._seed(row), call.body["code"])
                return await self._tickets.begin(
                    lambda ticket: AdminSignIn(name, row.credential, step, ticket, address), JSONResponse({})
                )
        except Rejected as refusal:
            raise (refusal if refusal.code == TOO_OFTEN else Rejected(Code.PERMISSION, WRONG)) from None

    async def _proven(self, name: str, password: str) -> AdminRow:
        await self._epoch.barrier()
        row = self._state.machine.admins.get(name)
        stored = (row.password_hash if row is not None else "") or DUMMY_HASH
        if await trio.to_thread.run_sync(verify, stored, password, limiter=self._hashing) and row and row.enabled:
            return row
        await self._epoch.execute(AdminTry("", 0))  # always rejected; takes as long as a wrong code does
        raise Rejected(Code.PERMISSION, "unknown name" if not row else WRONG_PASSWORD if row.enabled else "disabled")

    def _seed(self, row: AdminRow) -> bytes:
        try:
            return self._vault.open(actor_of(row.name), row.sealed)
        except SealBroken:
            raise Rejected(Code.INVALID, "the TOTP secret cannot be decrypted; run raftmft admin reset") from None

    async def _step(self, row: AdminRow, seed: bytes, code: str) -> int:
        tried = await self._epoch.value(AdminTry(row.name, row.credential))
        step = totp.step_of(seed, "".join(code.split()), int(tried["time_ms"]) // STEP_MS)
        if step <= row.step:
            raise Rejected(Code.PERMISSION, "one-time code used before" if step else WRONG_CODE)
        return step

    async def _invited(self, call: Call) -> AdminRow:
        machine = self._state.machine
        row = machine.admins.invited(
            await self._tokens.confirmed(
                call.body["token"].encode(), machine.admins.invited, machine.settings.cluster_id
            )
        )
        if row is None or row.invited_until_ms <= now_ms():
            raise Rejected(Code.PERMISSION, "this link was already used or has expired; run raftmft admin invite")
        return row

    async def _offer(self, call: Call) -> Any:
        with self._attempts.one(call, secret=(call.body["token"],)):
            row = await self._invited(call)
        seed = base64.b32encode(secrets.token_bytes(totp.SEED_BYTES)).decode()
        uri = totp.uri(f"{totp.issuer_of(self._state.machine)} panel", row.name, seed)
        return {"name": row.name, "seed": seed, "picture": await trio.to_thread.run_sync(totp.qr_code, uri)}

    async def _accept(self, call: Call) -> Any:
        password = call.body["password"]
        seed = totp.seed_of(call.body["seed"])
        if length_of(password) < LEAST_PASSWORD_CHARS:
            raise BadRequest(f"the password must have at least {LEAST_PASSWORD_CHARS} characters")
        with self._attempts.one(call, secret=(call.body["token"], seed, call.body["code"])) as address:
            row = await self._invited(call)
            step = await self._step(row, seed, call.body["code"])
            stored = await trio.to_thread.run_sync(hash_password, password, limiter=self._hashing)
            sealed = await self._vault.seal(actor_of(row.name), seed)
            return await self._tickets.begin(
                lambda ticket: AdminSignIn(row.name, row.credential, step, ticket, address, stored, sealed),
                JSONResponse({}),
            )
