"""Signs users in to the web client and out again, and verifies their cookies (core/web_accounts/sign_ins.py).

A password, a one-time code and a required password change are checked by the same code as for SSH. As there, all
refusals look alike, and only the audit log has the reason. A cookie has the format of an admin token, and its hash is
salted with the cluster ID, so that it is not valid in a cluster that is restored from a backup.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from raftmft.core.command import Command
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.commands import Login
from raftmft.core.identity.credentials.password_policy import CANNOT_CHANGE, MUST_CHANGE
from raftmft.core.identity.credentials.totp import NOT_ENROLLED, NOT_ENROLLED_FOR_CLUSTER
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.web_accounts.commands import UserEnroll, UserSignIn, UserSignInsExpire, UserSignOut
from raftmft.core.web_accounts.sign_ins import UserSignInRow
from raftmft.errors import RaftmftError
from raftmft.features.accounts.web import seeds
from raftmft.node.api.tokens import Tokens, hash_of_token, make_secret, render
from raftmft.node.auth import recovery_codes, totp
from raftmft.node.auth.directory.revocations import revoked_among
from raftmft.node.auth.failed_logins import NO_SECOND_FACTOR, Secret
from raftmft.node.auth.logins import CREDENTIAL_ATTEMPTS, Logins
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.node.services.https.logins import Verified
from raftmft.node.workers.workers import Worker
from raftmft.text.mail_addresses import folded_address
from raftmft.wire.worker.accounts import (
    MUST_ENROLL,
    EnrollByPassword,
    Enrolled,
    OfferedSeed,
    OfferFirstSeed,
    SignInByPassword,
    SignOut,
)
from raftmft.wire.worker.https_logins import PASSWORD, UNAUTHENTICATED, UNAVAILABLE
from raftmft.wire.worker.routing import handles

REFUSED = "the user name, password or one-time code is incorrect, or you may not sign in here at this time"
ENDED = "the sign-in has ended; sign in again"
RETRY_S = 1.0


class SignIns:
    """Issues, verifies and ends sign-ins. Keep `run` running."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, logins: Logins) -> None:
        self._state = state
        self._epoch = epoch
        self._logins = logins
        self._tokens = Tokens(b"", state, epoch.barrier)
        self._next_expiry_ms: float = math.inf
        self._waiting = trio.CancelScope()
        self._qr_threads = trio.CapacityLimiter(1)

    def check_open(self, user: str, address: str) -> None:
        """Raises Rejected for a banned address."""
        self._logins.check_not_banned(user, address, HTTPS)

    async def account(self, typed: str, address: str, *, by_email: bool = True) -> str:
        """Returns the name under which to check and count a sign-in with this name or email address.

        The user need not exist. Call it after a barrier.
        """
        catalog = self._state.machine.catalog
        directories = self._logins.directories
        name = self._logins.known_as(typed)
        if (user := catalog.user_for_sign_in(name, by_email=by_email)) is None:
            # The spellings of an unknown address count together too, or the delays would reveal which are known.
            folded = folded_address(name)
            is_ldap_name = directories.is_responsible_for(directories.account(name))
            return directories.account(name) if not folded or is_ldap_name or catalog.has(USER, folded) else folded
        if user != name and await directories.has_newcomer(in_directory := directories.account(name), address):
            return in_directory
        return user

    async def issue(self, commit: Callable[[str], Awaitable[int]]) -> str:
        """Returns a new cookie, after `commit(ticket)` has stored its sign-in and returned the sign-in's id."""
        secret, ticket = make_secret(self._state.machine.settings.cluster_id)
        return render(await commit(ticket), secret)

    async def begin(
        self,
        user: str,
        address: str,
        method: str,
        credential: int,
        code: str | None,
        new_password: str | None = None,
        provider: int = 0,
        subject: str = "",
        secret: Secret = (),
    ) -> str:
        """Completes a sign-in as `Logins.login` completes a login, and returns its cookie.

        Raises Rejected, with MUST_ENROLL if all that the user lacks is a required second factor.
        """
        kind = partial(UserSignIn, provider=provider, subject=subject)
        return await self._commit(kind, user, address, method, credential, code, new_password, secret)

    async def enroll(
        self,
        user: str,
        address: str,
        method: str,
        credential: int,
        seed: seeds.ConfirmedSeed,
        provider: int = 0,
        subject: str = "",
    ) -> Enrolled:
        """Like `begin`, but also stores the user's first second factor. `user` is the account's stored name."""
        codes, hashes = recovery_codes.new_codes()
        kind = partial(
            UserEnroll,
            provider=provider,
            subject=subject,
            seed_step=seed.step,
            recovery_hashes=hashes,
            sealed=await self._logins.codes.seal(user, seed.seed),
        )
        return Enrolled(await self._commit(kind, user, address, method, credential, None, None), codes)

    async def _commit(
        self,
        kind: Callable[..., Command],
        user: str,
        address: str,
        method: str,
        credential: int,
        code: str | None,
        new_password: str | None,
        secret: Secret = (),
    ) -> str:
        async def commit(ticket: str) -> int:
            def command(login: Login) -> Command:
                return kind(
                    login.member, login.epoch, login.user, address, login.method, login.credential, login.step, ticket
                )

            value = await self._logins.login(
                user, address, method, credential, code=code, new=new_password, sign_in=command, secret=secret
            )
            return int(value["id"])

        try:
            return await self.issue(commit)
        except Rejected as refusal:
            if str(refusal) in (NOT_ENROLLED, NOT_ENROLLED_FOR_CLUSTER):
                raise Rejected(MUST_ENROLL, "you must set up a second factor first") from None
            raise

    async def offer_seed(self, user: str) -> OfferedSeed:
        """Returns a new seed for one-time codes, without storing it."""
        return await seeds.offer(totp.issuer_of(self._state.machine), user, self._qr_threads)

    @handles
    async def _offer_first_seed(self, _: Worker, request: OfferFirstSeed) -> OfferedSeed:
        return await self.offer_seed(request.user)

    @handles
    async def _sign_in(self, _: Worker, request: SignInByPassword) -> str:
        return (await self._by_password(request, None)).cookie

    @handles
    async def _enroll(self, _: Worker, request: EnrollByPassword) -> Enrolled:
        return await self._by_password(request.sign_in, seeds.confirmed(request.secret, request.sign_in.code))

    async def _by_password(self, request: SignInByPassword, seed: seeds.ConfirmedSeed | None) -> Enrolled:
        """`seed` is ignored unless the user must enroll. An enrollment whose reply was lost can thus be repeated."""
        self.check_open(request.user, request.address)
        secret = (request.password, request.code)
        for _attempt in range(CREDENTIAL_ATTEMPTS):
            await self._epoch.barrier()
            user = await self.account(request.user, request.address)
            verdict = await self._logins.check(user, request.password, request.address, HTTPS, request.code)
            if verdict.credential and verdict.needs_code and not request.code:
                self._logins.refused(user, request.address, NO_SECOND_FACTOR, HTTPS, secret)
                break
            account = self._logins.directories.account(user)
            code = request.code if verdict.needs_code else None
            try:
                if seed is not None and verdict.credential and self._state.machine.totp.is_outstanding(account):
                    return await self.enroll(account, request.address, PASSWORD, verdict.credential, seed)
                cookie = await self.begin(
                    user, request.address, PASSWORD, verdict.credential, code, request.new_password, secret=secret
                )
                return Enrolled(cookie, [])
            except Rejected as refusal:
                if refusal.code in (MUST_CHANGE, CANNOT_CHANGE, MUST_ENROLL):
                    raise
                if refusal.code != Code.STALE_CREDENTIAL:
                    break
        else:
            raise Rejected(UNAVAILABLE, "the user is being changed; try again")
        raise Rejected(UNAUTHENTICATED, REFUSED)

    @handles
    async def _sign_out(self, _: Worker, request: SignOut) -> None:
        if ticket := await self._ticket_of(request.cookie):
            await self._epoch.value(UserSignOut(ticket))

    async def verify(self, _user: str, cookie: str, _address: str) -> Verified:
        """The verifier of sign-in cookies. It ends the sign-in of a user whom their directory has disabled."""
        # The caller's barrier has made the state current. Waiting for the cookie's index would let forged cookies
        # occupy a worker's logins.
        ticket = hash_of_token(cookie.encode(), self._state.machine.settings.cluster_id)
        if (found := self._find(ticket)) is None:
            raise Rejected(UNAUTHENTICATED, ENDED)
        if reason := (await revoked_among(self._logins.directories, [found.user])).get(found.user):
            await self._epoch.value(UserSignOut(ticket, reason))
            raise Rejected(UNAUTHENTICATED, ENDED)
        if found.until_ms < self._next_expiry_ms:
            self._next_expiry_ms = found.until_ms
            self._waiting.cancel()
        return Verified(found.user, found.method, found.source, found.until_ms)

    async def _ticket_of(self, cookie: str) -> str:
        return await self._tokens.confirmed(cookie.encode(), self._find, self._state.machine.settings.cluster_id)

    def _find(self, ticket: str) -> UserSignInRow | None:
        return self._state.machine.user_sign_ins.find(ticket, now_ms())

    async def run(self) -> None:
        """Ends the sign-ins that reach their maximum lifetime while they have sessions, until cancelled."""
        while True:
            with trio.CancelScope() as self._waiting:
                await trio.sleep(max(RETRY_S, (self._next_expiry_ms - now_ms()) / 1000))
            due_ms = self._state.machine.user_sign_ins.next_expiry_ms(now_ms())
            self._next_expiry_ms = math.inf if due_ms is None else due_ms
            if self._next_expiry_ms <= now_ms():
                with suppress(RaftmftError):  # it is tried again
                    await self._epoch.execute(UserSignInsExpire())
            note_run()
