"""Shows users their own accounts, and prepares their changes. core/web_accounts/self_service.py decides.

The local state is current, because the session of each request has just been confirmed behind a read barrier.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from raftmft.core.audit.formats import iso_or_none
from raftmft.core.identity.access.fields import DISPLAY_NAME, EMAIL, USER
from raftmft.core.identity.subdirectories import usable_start_directory
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.state import Refuse
from raftmft.core.web_accounts import commands as c
from raftmft.features.accounts.api.users import described_key, key_line
from raftmft.features.accounts.web import seeds
from raftmft.features.accounts.web.sign_ins import SignIns
from raftmft.node.auth import recovery_codes
from raftmft.node.auth.logins import Logins, hash_password
from raftmft.node.auth.new_passwords import chosen_password_problem, password_requirements
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected, value_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker import accounts as m
from raftmft.wire.worker.routing import handles

MAX_KEY_CHARS = 1 << 14


class SelfService:
    """Answers the messages about a session's own account."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, logins: Logins, sign_ins: SignIns) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._logins = logins
        self._sign_ins = sign_ins
        self._threads = trio.CapacityLimiter(1)

    @handles
    def _show(self, _: Worker, request: m.ShowAccount) -> m.Account:
        machine = self._machine
        rules = self._machine.self_service
        session = machine.sessions.get(request.session)
        user = None if session is None else machine.users.get(session.user)
        if session is None or user is None:
            raise Rejected(Code.NO_SESSION, "the session has ended")
        try:
            is_owner = bool(rules.owner(session.id))
        except Refuse:
            is_owner = False
        is_permitted = is_owner and rules.is_on_for(user.name)
        is_local = rules.is_local(user.name)
        terms = machine.catalog.terms(USER, user.name)
        password = machine.password_ages.of(user.name)
        return m.Account(
            user.name,
            terms.get(DISPLAY_NAME, ""),
            terms.get(EMAIL, ""),
            session.method,
            has_password=bool(user.password_hash) or not is_local,
            has_second_factor=machine.totp.get(user.name) is not None,
            is_second_factor_required=rules.is_totp_required(user),
            has_self_service=is_permitted,
            recovery_codes=machine.totp.recovery.count(user.uid),
            can_change_password=is_permitted and is_local and bool(user.password_hash),
            password_requirements=password_requirements(machine.options, user.name),
            password_expires=iso_or_none(password.expires_ms(now_ms()) if password else 0),
            start_directory=usable_start_directory(machine.namespace, user.name),
            has_trash=machine.user_trash.has_trash(user.name),
            can_change_keys=is_permitted and is_local,
            links=machine.share_links.records.kinds_of(user.name),
        )

    @handles
    async def _confirm(self, _: Worker, request: m.ConfirmPassword) -> None:
        with _as_rejection():
            user = self._machine.self_service.permitted(request.session).user
        credential = await self._proven(request.session, user.name, request.password)
        await self._epoch.value(c.UserConfirm(request.session, credential))

    @handles
    async def _change_password(self, _: Worker, request: m.ChangePassword) -> str:
        with _as_rejection():
            user, sign_in = self._machine.self_service.with_password(request.session)
        if not request.new_password:
            raise Rejected(Code.INVALID, "the new password is empty")
        if problem := chosen_password_problem(self._machine.options, user.name, request.new_password):
            raise Rejected(Code.INVALID, problem)
        if request.new_password == request.password:
            raise Rejected(Code.INVALID, "the new password must differ from the current one")
        credential = await self._proven(request.session, user.name, request.password)
        hashed = await trio.to_thread.run_sync(hash_password, request.new_password, limiter=self._threads)

        async def commit(ticket: str) -> int:
            outcome = await self._epoch.execute(c.OwnPasswordSet(request.session, credential, hashed, ticket))
            value_of(outcome)
            return outcome.index

        cookie = await self._sign_ins.issue(commit)
        return "" if sign_in is None else cookie

    async def _proven(self, session: int, user: str, password: str) -> int:
        """Checks a password like that of a login, with brute-force protection, and returns the credential number."""
        row = self._machine.sessions.get(session)
        assert row is not None
        self._sign_ins.check_open(user, row.address)
        if credential := (await self._logins.check(user, password, row.address, HTTPS)).credential:
            return credential
        raise Rejected(m.WRONG_PASSWORD, "the current password is incorrect")

    @handles
    def _list_keys(self, _: Worker, request: m.ListOwnKeys) -> str:
        with _as_rejection():
            user = self._machine.self_service.owner(request.session).user
        return json.dumps([described_key(key) for key in self._machine.users.keys(user.name)])

    @handles
    async def _add_key(self, _: Worker, request: m.AddOwnKey) -> str:
        with _as_rejection():
            self._machine.self_service.permitted(request.session)
            if len(request.key) > MAX_KEY_CHARS:
                raise BadRequest(f"a public key has at most {MAX_KEY_CHARS} characters")
            line = key_line(request.key)
        return str((await self._epoch.value(c.OwnKeyAdd(request.session, line)))["fingerprint"])

    @handles
    async def _remove_key(self, _: Worker, request: m.RemoveOwnKey) -> None:
        await self._epoch.value(c.OwnKeyRemove(request.session, request.fingerprint[:64]))

    @handles
    async def _offer_seed(self, _: Worker, request: m.OfferSeed) -> m.OfferedSeed:
        with _as_rejection():
            user = self._machine.self_service.confirmed(request.session, now_ms()).user
        return await self._sign_ins.offer_seed(user.name)

    @handles
    async def _set_second_factor(self, _: Worker, request: m.SetSecondFactor) -> None:
        with _as_rejection():
            user = self._machine.self_service.confirmed(request.session, now_ms()).user
        confirmed = seeds.confirmed(request.secret, request.code)
        sealed = await self._logins.codes.seal(user.name, confirmed.seed)
        await self._epoch.value(c.OwnTotpSet(request.session, sealed, confirmed.step))

    @handles
    async def _create_recovery_codes(self, _: Worker, request: m.CreateRecoveryCodes) -> list[str]:
        codes, hashes = recovery_codes.new_codes()
        await self._epoch.value(c.OwnRecoveryCodesSet(request.session, hashes))
        return codes

    @handles
    async def _remove_second_factor(self, _: Worker, request: m.RemoveSecondFactor) -> None:
        await self._epoch.value(c.OwnTotpSet(request.session, b""))


@contextmanager
def _as_rejection() -> Iterator[None]:
    """Converts the refusals of local checks to those of a command."""
    try:
        yield
    except Refuse as refusal:
        raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
    except BadRequest as error:
        raise Rejected(Code.INVALID, str(error)) from None
