"""Verifies the credentials of HTTPS requests, and begins the sessions that workers pool (protocols/https/access/).

A password is checked as for SFTP. Every refusal of a password gives the same answer, so that a client that may not log
in (from this network, at this time, or without a second factor) does not learn whether the password was correct. Other
kinds of credential are random secrets that a verifier looks up, and the holder of a valid one gets the reason.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from raftmft.core.identity.commands import ProtocolLogin, VisitorLogin
from raftmft.core.identity.credentials.bans import AUTOMATIC_ACTOR, parse_host
from raftmft.core.identity.credentials.password_policy import EXPIRED_PASSWORD, MUST_CHANGE
from raftmft.core.identity.sessions import MAX_CLIENT_CHARS
from raftmft.core.outcome import Code
from raftmft.core.protocols import AS2, HTTPS
from raftmft.node.auth.failed_logins import NO_SECOND_FACTOR, WRONG_SECRET
from raftmft.node.auth.logins import CREDENTIAL_ATTEMPTS, Logins
from raftmft.node.auth.new_passwords import PasswordExpired
from raftmft.node.auth.session_policy import denial_reason
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.dispatch import register_session
from raftmft.node.workers.responder import Responder
from raftmft.node.workers.workers import Worker
from raftmft.text.display import clipped
from raftmft.wire.worker.https_clients import GetBanSeconds
from raftmft.wire.worker.https_logins import (
    LINK,
    PASSWORD,
    UNAUTHENTICATED,
    UNAVAILABLE,
    ConfirmLogin,
    HttpsLogin,
    LogInByCredential,
)
from raftmft.wire.worker.routing import handles

MAX_VALID_S = 3600.0
"""How long a session accepts requests before its credential is verified again."""
MAX_DIRECTORY_VALID_S = 300.0
"""The same time for an LDAP user."""
PASSWORD_REFUSED = (
    "the user name or password is wrong, or the user may not log in here; "
    "a user with a second factor must use an API key"
)
CHANGE_PASSWORD = "the password must be changed first; sign in to the web client to choose a new one"
LINK_REFUSED = "this link cannot be used at the moment"


class Verified(NamedTuple):
    """A valid credential. `source` is KIND:ID (see ProtocolLogin), and `until_ms` is when the credential must be
    verified again, such as its expiry, or 0. The last three fields are those of a VisitorLogin.
    """

    user: str
    method: str
    source: str
    until_ms: int = 0
    visitor: str = ""
    email: str = ""
    name: str = ""


class WrongSecret(Rejected):
    """A verifier's refusal that counts toward brute-force protection, unlike that of a secret that has just expired."""

    def __init__(self, text: str, *, is_key: bool = False) -> None:
        super().__init__(UNAUTHENTICATED, text)
        self.is_key = is_key
        """Whether the secret has the format of a generated key. Anything else might be a password."""


class ExpiredSecret(Rejected):
    """A verifier's refusal of a genuine secret. It is recorded for its owner, whom the client need not have named."""

    def __init__(self, text: str, user: str) -> None:
        super().__init__(Code.PERMISSION, text)
        self.user = user


Verifier = Callable[[str, str, str], Awaitable[Verified]]
"""Takes the user, the secret and the client's address, after a read barrier. Raises Rejected, whose text is audited and
sent to the client with status 401 (429 for Code.LIMIT).
"""


class HttpsLogins:
    """Begins and confirms the sessions of the HTTPS port."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, member: str, logins: Logins, bandwidth: Bandwidth) -> None:
        self._state = state
        self._epoch = epoch
        self._member = member
        self._logins = logins
        self._bandwidth = bandwidth
        self.verifiers: dict[str, Verifier] = {}
        """The verifier of each kind of credential, except for passwords."""

    @handles
    async def _log_in(self, worker: Worker, request: LogInByCredential) -> HttpsLogin:
        for _ in range(CREDENTIAL_ATTEMPTS):
            await self._epoch.barrier()
            self._check_open(request)
            try:
                login = await (self._by_password(request) if request.kind == PASSWORD else self._by_secret(request))
            except Rejected as refusal:
                if refusal.code != Code.STALE_CREDENTIAL:
                    raise
            else:
                register_session(worker, self._bandwidth, login.session, login.user, request.address)
                return login
        raise Rejected(UNAVAILABLE, "the user is being changed; try again")

    @handles
    def _confirm(self, worker: Worker, request: ConfirmLogin, reply: Responder[bool]) -> None:
        reply.after_barrier(self._epoch, lambda: reply.send(self._is_current(worker, request)))

    @handles
    def _ban_seconds(self, _: Worker, request: GetBanSeconds) -> int:
        ban = self._state.machine.bans.match(parse_host(request.address), at_ms := now_ms())
        return math.ceil((ban.until_ms - at_ms) / 1000) if ban is not None and ban.actor == AUTOMATIC_ACTOR else 0

    def _is_current(self, worker: Worker, request: ConfirmLogin) -> bool:
        machine = self._state.machine
        session = machine.sessions.get(request.session) if request.session in worker.sessions else None
        user = None if session is None else machine.users.get(session.user)
        if session is None or user is None or not user.enabled or request.credential not in (0, user.credential):
            return False
        if request.credential and self._logins.is_banned(session.address):  # the pool would confirm a guessed password
            return False
        if request.credential and machine.password_ages.expired(user.name):
            return False
        return not session.is_revoked and not denial_reason(machine, user.name, session.address, session.protocol)

    def _check_open(self, request: LogInByCredential) -> None:
        """Refuses a login before any work."""
        if request.kind == PASSWORD or self._state.machine.bans.blocks(parse_host(request.address), now_ms()):
            self._logins.check_not_banned(request.user, request.address, _protocol_of(request))

    async def _by_password(self, request: LogInByCredential) -> HttpsLogin:
        logins = self._logins
        user = logins.directories.account(logins.known_as(request.user))
        credential = await logins.check_repeated(user, request.secret, request.address)
        if credential and logins.codes.is_needed(user):
            logins.refused(user, request.address, NO_SECOND_FACTOR, HTTPS, (request.secret, ""))
        elif credential:
            try:
                return await self._commit(request, Verified(user, PASSWORD, ""), credential)
            except PasswordExpired:
                raise
            except Rejected as refusal:
                if refusal.code == MUST_CHANGE:
                    raise Rejected(MUST_CHANGE, CHANGE_PASSWORD) from None
                if refusal.code in (Code.LIMIT, Code.STALE_CREDENTIAL):
                    raise
        raise Rejected(UNAUTHENTICATED, PASSWORD_REFUSED)

    async def _by_secret(self, request: LogInByCredential) -> HttpsLogin:
        verifier = self.verifiers.get(request.kind)
        if verifier is None:
            raise Rejected(UNAUTHENTICATED, "this kind of credential is not supported")
        try:
            verified = await verifier(request.user, request.secret, request.address)
        except WrongSecret as refusal:
            self._logins.check_not_banned(request.user, request.address, HTTPS)
            await self._count_wrong(request, refusal.is_key)
            raise
        except Rejected as refusal:
            self._refused(refusal.user if isinstance(refusal, ExpiredSecret) else request.user, request, str(refusal))
            raise Rejected(Code.LIMIT if refusal.code == Code.LIMIT else UNAUTHENTICATED, str(refusal)) from None
        try:
            return await self._commit(request, verified, 0)
        except Rejected as refusal:
            if refusal.code == Code.STALE_CREDENTIAL:
                raise
            text = LINK_REFUSED if request.kind == LINK else str(refusal)  # a visitor learns nothing about the owner
            is_valid = refusal.code in (Code.LIMIT, Code.PERMISSION)
            raise Rejected(refusal.code if is_valid else UNAUTHENTICATED, text) from None

    async def _count_wrong(self, request: LogInByCredential, is_key: bool) -> None:
        logins = self._logins
        address = request.address
        secret = (request.secret,)
        user = logins.directories.account(logins.known_as(request.user))
        delay_ms = logins.failed.repeat_delay_ms(user, address, secret)
        try:
            if not is_key:
                await logins.failed.prepare(user, address, secret, partial(logins.queue.hash, address))
        finally:
            logins.refused(request.user, address, WRONG_SECRET + request.kind, HTTPS, secret, is_key=is_key)
        if delay_ms:
            await logins.failed.delay(user, address, delay_ms)

    async def _commit(self, request: LogInByCredential, verified: Verified, credential: int) -> HttpsLogin:
        """Commits the login, or records the refusal and raises Rejected. `credential` is 0 unless for a password."""
        user = verified.user
        try:
            value = await self._admit(request, verified, credential)
        except PasswordExpired:
            self._refused(user, request, EXPIRED_PASSWORD)
            raise
        except Rejected as refusal:
            if refusal.code != Code.STALE_CREDENTIAL:
                self._refused(user, request, str(refusal) if refusal.code == Code.PERMISSION else refusal.code)
            raise
        valid_s = MAX_DIRECTORY_VALID_S if self._logins.directories.owner(user) else MAX_VALID_S
        if verified.until_ms:
            valid_s = min(valid_s, (verified.until_ms - now_ms()) / 1000)
        return HttpsLogin(value["session"], value["uid"], user, verified.method, verified.source, credential, valid_s)

    async def _admit(self, request: LogInByCredential, verified: Verified, credential: int) -> dict[str, Any]:
        user = verified.user
        address = request.address
        as_visitor = partial(VisitorLogin, visitor=verified.visitor, email=verified.email, name=verified.name)
        login = as_visitor if verified.visitor else ProtocolLogin
        command = login(
            self._member,
            self._epoch.number,
            user,
            address,
            verified.method,
            credential,
            client=clipped(request.client, MAX_CLIENT_CHARS),
            protocol=_protocol_of(request),
            source=verified.source,
        )
        return await self._logins.protocol_login(command)

    def _refused(self, user: str, request: LogInByCredential, reason: str) -> None:
        self._logins.refused(user, request.address, reason, _protocol_of(request))


def _protocol_of(request: LogInByCredential) -> str:
    return AS2 if request.kind == AS2 else HTTPS
