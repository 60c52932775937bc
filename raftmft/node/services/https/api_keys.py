"""Verifies API keys, and serves the users who manage their own (core/identity/api_keys.py)."""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Callable

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.command import Command
from raftmft.core.identity.api_keys import EXPIRED, SOURCE_KIND, ApiKeyRow
from raftmft.core.identity.credentials.api_key_format import parse_api_key, render_api_key
from raftmft.core.identity.credentials.commands import OwnApiKeyAdd, OwnApiKeyRevoke
from raftmft.core.state import Refuse
from raftmft.node.auth.logins import Logins
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import own_session
from raftmft.node.services.https.logins import ExpiredSecret, Verified, WrongSecret
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.api_keys import ApiKey, CreateApiKey, ListApiKeys, NewApiKey, RevokeApiKey
from raftmft.wire.worker.routing import handles

SECRET_BYTES = 32


async def create_api_key(
    epoch: Epoch, name: str, expires_ms: int | None, command: Callable[[str, str, int], Command]
) -> NewApiKey:
    """Generates a secret, and commits `command(name, its hash, expiry)`. Raises Rejected."""
    secret = secrets.token_urlsafe(SECRET_BYTES)
    expiry_ms = 0 if expires_ms is None else max(1, expires_ms)  # 0 would mean that it never expires
    value = await epoch.value(command(name, _hash_of(secret), expiry_ms))
    about = ApiKey(value["id"], name, iso(value["created_ms"]), iso_or_none(expiry_ms), None)
    return NewApiKey(about, render_api_key(value["id"], secret))


def described(key: ApiKeyRow) -> ApiKey:
    """Returns what clients see of a key."""
    return ApiKey(key.id, key.name, iso(key.created_ms), iso_or_none(key.expires_ms), iso_or_none(key.used_ms))


class ApiKeyService:
    """The verifier of API keys, and the handlers of the routes at /api/api-keys."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, logins: Logins) -> None:
        self._state = state
        self._epoch = epoch
        self._logins = logins

    async def verify(self, user: str, text: str, _: str) -> Verified:
        """Returns the owner of a key, who must be `user` unless that is "". Raises Rejected."""
        key_id, secret = parse_api_key(text)
        key = self._state.machine.api_keys.get(key_id)
        is_right = hmac.compare_digest(_hash_of(secret), "" if key is None else key.secret_hash)
        owner = user and self._logins.directories.account(self._logins.known_as(user))
        if key is None or not is_right or owner not in ("", key.user):
            raise WrongSecret("the API key is wrong or was revoked", is_key=bool(secret))
        if key.is_expired(now_ms()):
            raise ExpiredSecret(f"{EXPIRED}: id {key.id} of {key.user}", key.user)
        return Verified(key.user, SOURCE_KIND, f"{SOURCE_KIND}:{key.id}", key.expires_ms)

    @handles
    def _list(self, worker: Worker, request: ListApiKeys) -> list[ApiKey]:
        """Needs no barrier, because the session was just confirmed behind one."""
        try:
            return list(map(described, self._state.machine.api_keys.of_session(own_session(worker, request.session))))
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None

    @handles
    async def _create(self, worker: Worker, request: CreateApiKey) -> NewApiKey:
        session = own_session(worker, request.session)
        return await create_api_key(
            self._epoch, request.name, request.expires_ms, lambda *key: OwnApiKeyAdd(session, *key)
        )

    @handles
    async def _revoke(self, worker: Worker, request: RevokeApiKey) -> None:
        await self._epoch.value(OwnApiKeyRevoke(own_session(worker, request.session), request.key))


def _hash_of(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
