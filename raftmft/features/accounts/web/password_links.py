"""Serves the pages of invitations and password resets. core/web_accounts/password_tokens.py decides.

A request for a reset is answered before its user is looked up, so neither the reply nor its timing reveals anything
about accounts. If the node dies before it has committed the request, the person has to ask again.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress

import trio

from raftmft.core.identity.access.fields import USER, Fields
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.credentials.password_policy import MUST_CHANGE
from raftmft.core.identity.credentials.totp import NO_TRIES_LEFT
from raftmft.core.identity.users import UserRow
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import SEALED_AS
from raftmft.core.options import KINDS_KEY, PASSWORD_RESET_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.state import Refuse
from raftmft.core.web_accounts.commands import InvitationAccept, PasswordResetRequest, PasswordTokenRedeem
from raftmft.core.web_accounts.password_tokens import TokenRow
from raftmft.errors import OutcomeUnknown
from raftmft.features.accounts.password_tokens import new_token, token_hash
from raftmft.features.accounts.web import seeds
from raftmft.features.accounts.web.self_service import MAX_KEY_CHARS
from raftmft.features.accounts.web.sign_ins import SignIns
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.auth.logins import Logins, hash_password, verify
from raftmft.node.auth.new_passwords import chosen_password_problem, min_chosen_length, password_requirements
from raftmft.node.auth.session_policy import denial_reason
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.publickeys import read_public_key
from raftmft.node.keys.vault import Sealer
from raftmft.node.listener.throttle import AddressRates
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected, value_of
from raftmft.node.workers.workers import Worker
from raftmft.text.mail_addresses import folded_address
from raftmft.wire.worker import password_links as m
from raftmft.wire.worker.accounts import WRONG_CODE
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

# The limit on the requests for a reset from one client address to one node.
REQUESTS_AT_ONCE = 10
REQUEST_EVERY_S = 30

COMMIT_DELAY_S = 0.2
MAX_WAITING = 1000
MAX_USERS_OF_ADDRESS = 5
_SHOWN_OF_SHEET = (
    "user",
    "protocols",
    "host",
    "port",
    "host_keys",
    "ftps_addresses",
    "ftps_implicit_addresses",
    "has_totp",
    "text",
)


class PasswordLinks:
    """Answers the messages about tokens. Keep `requests.run` running. `sheet` returns a connection sheet."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        logins: Logins,
        sign_ins: SignIns,
        vault: Sealer,
        member: str,
        sheet: Callable[[UserRow], Awaitable[Fields]],
    ) -> None:
        self._sheet = sheet
        self._machine = machine
        self._epoch = epoch
        self._logins = logins
        self._sign_ins = sign_ins
        self._vault = vault
        self._member = member
        self._threads = trio.CapacityLimiter(1)
        self._rates = AddressRates(burst_s=REQUESTS_AT_ONCE * REQUEST_EVERY_S, max_delay_s=0)
        self._unsent = LimitedLog(log, logging.INFO)
        self.requests: Batcher[m.RequestReset] = Batcher(
            self._mail_links, delay_s=COMMIT_DELAY_S, most_at_once=1, most_waiting=MAX_WAITING
        )

    @handles
    async def _request_reset(self, _: Worker, request: m.RequestReset) -> None:
        self._sign_ins.check_open("", request.address)
        host = parse_host(request.address)
        if host is not None and self._rates.take(host, 1 / REQUEST_EVERY_S, trio.current_time()) is None:
            raise Rejected(Code.LIMIT, "there were too many requests from your network; try again in a few minutes")
        await self._epoch.barrier()
        if not self._machine.password_tokens.is_reset_offered:
            raise Rejected(Code.PERMISSION, "passwords cannot be reset here; ask an administrator")
        self.requests.add(request)

    async def _mail_links(self, requests: list[m.RequestReset]) -> None:
        for request in requests:
            for name in self._users_meant(request.user):
                with suppress(OutcomeUnknown):  # a retry could send two messages
                    if problem := await self._mail_link(name, request.address):
                        self._unsent.say("no password reset is sent to %s: %s", name, problem, extra=fields(user=name))

    def _users_meant(self, typed: str) -> list[str]:
        """Returns the user who could sign in under this text, and those who have it as their address."""
        catalog = self._machine.catalog
        address = folded_address(typed)
        named = catalog.user_for_sign_in(self._logins.known_as(typed))
        sharing = catalog.users_with_email(address, MAX_USERS_OF_ADDRESS) if address else []
        return list(dict.fromkeys(filter(None, [named, *sharing])))

    async def _mail_link(self, name: str, address: str) -> str:
        """Queues the message of a reset, or returns why the user gets none. A known refusal is not committed."""
        machine = self._machine
        token = new_token()
        if (user := machine.users.get(name)) is None:
            return "the user was removed"
        if problem := machine.password_tokens.reset_problem(user, now_ms()) or denial_reason(machine, name, address):
            return problem
        sealed = await self._vault.seal(SEALED_AS, token.encode())
        outcome = await self._epoch.execute(
            PasswordResetRequest(name, token_hash(token, machine.settings.cluster_id), sealed, self._member, address)
        )
        return "" if outcome.rejection is None else outcome.rejection.text

    @handles
    async def _show(self, _: Worker, request: m.ShowPasswordLink) -> m.PasswordLink:
        user = (await self._usable(request.token, request.address))[1]
        options = self._machine.options
        link = m.PasswordLink(
            user.name,
            bool(user.password_hash),
            self._logins.codes.is_needed(user.name),
            min_chosen_length(options),
            options.get(KINDS_KEY),
            password_requirements(options, user.name),
            self._machine.acceptance.choices(user),
        )
        if link.choices:
            link.protocols = self._machine.profiles.protocols(user.name)
            if self._machine.totp.is_outstanding(user.name):
                link.seed = await self._sign_ins.offer_seed(user.name)
        return link

    @handles
    async def _redeem(self, _: Worker, request: m.RedeemPasswordLink) -> m.PasswordChosen:
        machine = self._machine
        address = request.address
        password = request.new_password
        token, user = await self._usable(request.token, address)
        if not password:
            raise Rejected(Code.INVALID, "the new password is empty")
        self._check_policy(user, password)
        needs_code = self._logins.codes.is_needed(user.name)
        step = await self._step_of(user, address, request.code) if needs_code else 0
        hashed = await self._hashed(user, password)

        async def commit(ticket: str) -> int:
            outcome = await self._epoch.execute(
                PasswordTokenRedeem(
                    token.hash, hashed, self._member, self._epoch.number, address, user.credential, step, ticket
                )
            )
            value_of(outcome)
            return outcome.index

        cookie = await self._sign_ins.issue(commit)
        return m.PasswordChosen(cookie if needs_code else "", machine.access.of(user.name, now_ms()).own())

    @handles
    async def _accept(self, _: Worker, request: m.AcceptInvitation) -> str:
        machine = self._machine
        address = request.address
        password = request.new_password
        token, user = await self._usable(request.token, address)
        must_enroll = machine.totp.is_outstanding(user.name)
        if not machine.acceptance.choices(user) or must_enroll != bool(request.secret):
            raise Rejected(Code.CONFLICT, "your account was changed meanwhile; reload this page")
        key = _key_line(request.key) if request.key else ""
        if password:
            self._check_policy(user, password)
        step = 0
        sealed = b""
        if must_enroll:
            confirmed = seeds.confirmed(request.secret, request.code)
            step = confirmed.step
            sealed = await self._logins.codes.seal(user.name, confirmed.seed)
        elif self._logins.codes.is_needed(user.name):
            step = await self._step_of(user, address, request.code)
        hashed = await self._hashed(user, password) if password else ""
        await self._epoch.value(
            InvitationAccept(token.hash, hashed, key, self._member, address, user.credential, step, sealed)
        )
        sheet = await self._sheet(machine.users.get(user.name) or user)
        return json.dumps({name: sheet[name] for name in _SHOWN_OF_SHEET})

    def _check_policy(self, user: UserRow, password: str) -> None:
        if problem := chosen_password_problem(self._machine.options, user.name, password):
            raise Rejected(Code.INVALID, f"choose another password: {problem}")

    async def _hashed(self, user: UserRow, password: str) -> str:
        machine = self._machine
        has_max_age = any(one.days for one in machine.password_ages.limited(user.name))
        must_differ = has_max_age or machine.catalog.terms(USER, user.name).get(MUST_CHANGE)
        if must_differ and await trio.to_thread.run_sync(
            verify, user.password_hash or "", password, limiter=self._threads
        ):
            raise Rejected(Code.INVALID, "choose another password: this is the old one")
        return await trio.to_thread.run_sync(hash_password, password, limiter=self._threads)

    async def _usable(self, token: str, address: str) -> tuple[TokenRow, UserRow]:
        """Returns a token and its user, if this client may use it now. Raises Rejected.

        An invalid token does not count toward a ban. It cannot be guessed, and people do open old messages.
        """
        machine = self._machine
        await self._epoch.barrier()
        self._sign_ins.check_open("", address)
        try:
            found, user = machine.password_tokens.usable(token_hash(token, machine.settings.cluster_id), now_ms())
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        if why := denial_reason(machine, user.name, address):
            self._logins.record_refusal(user.name, address, f"{found.kind} link: {why}", HTTPS)
            raise Rejected(
                Code.PERMISSION, "you may not sign in from this network or at this time; the link remains valid"
            )
        return found, user

    async def _step_of(self, user: UserRow, address: str, code: str) -> int:
        """Checks a one-time code with the limits of a login, and returns its step. Raises Rejected."""
        try:
            return await self._logins.codes.check(user.name, address, user.credential, code)
        except Rejected as refusal:
            self._logins.refused(user.name, address, str(refusal), HTTPS)
            if str(refusal) == NO_TRIES_LEFT:
                raise Rejected(
                    Code.LIMIT, "there were too many wrong codes; try again in an hour, or ask an administrator"
                ) from None
            if refusal.code in (Code.INVALID, Code.PERMISSION):
                raise Rejected(WRONG_CODE, "the one-time code is incorrect, or was used before") from None
            raise


def _key_line(text: str) -> str:
    if len(text) > MAX_KEY_CHARS:
        raise Rejected(Code.INVALID, f"a public key has at most {MAX_KEY_CHARS} characters")
    try:
        return read_public_key(text)
    except ValueError as error:
        raise Rejected(Code.INVALID, str(error)) from None


def unavailable_resets(machine: Machine) -> Iterator[AttentionEntry]:
    """Yields the problem of a cluster that allows password resets, but cannot mail their links."""
    tokens = machine.password_tokens
    if tokens.is_reset_on and (problem := tokens.mail_problem()):
        yield AttentionEntry(
            "password-reset",
            1,
            f"{PASSWORD_RESET_KEY} is on, but users cannot reset passwords, because {problem}",
            "raftmft mail show",
        )
