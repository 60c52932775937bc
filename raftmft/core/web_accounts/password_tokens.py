"""The tokens with which people choose a password: invitations and password resets. Requires feature level 13.

A token is random, and the state has only its hash. Its message carries it in sealed form until the mail server has
accepted that. Looking at a token changes nothing. Only setting the password uses it up, and since `apply` decides that,
it works once in the whole cluster.

All tokens of a user end together, with their waiting messages: when the password, the address or the LDAP directory
changes, when the user is disabled or removed, and with a new invitation. A new reset ends none, because anyone can ask
for one, and must not be able to invalidate the link that the owner is about to use. The limits on mail bound their
number. A restore or recovery ends all tokens, because they may have been used since the state was saved.

From feature level 14, an invited user who has no password yet can ask for a reset. The expired invitation of such a
user therefore stays until it is ended like any token. Its expiry is negated, so that the sweep does not read it again.
From the same level, users who may not use the web client can be invited too (acceptance.py).
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Handler, Handlers, TypedHandlers
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import EMAIL, USER, moment_ms
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.users import UserRow
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.mail.limits import HOUR_MS, Limit
from raftmft.core.mail.outbox import MailMessage
from raftmft.core.mail.server import stored_server
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.members.commands import Refound
from raftmft.core.options import MAIL_USER_KEY, ON, PASSWORD_RESET_KEY, PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.rules.events import DONE, WAITING
from raftmft.core.state import Refuse
from raftmft.core.values import RefoundValue
from raftmft.core.web_accounts import commands as c
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

# The names of the mail templates. INVITATION and RESET are also the kinds of tokens, and pages of the web client.
INVITATION = "invitation"
RESET = "reset"
PASSWORD_CHANGED = "password-changed"

INVITATION_MS = 7 * 24 * HOUR_MS
MAX_INVITATION_MS = 30 * 24 * HOUR_MS
RESET_MS = HOUR_MS

# The limits for one hour. Several users can share an address.
RESETS_OF_USER = 3
RESETS_TO_ADDRESS = 6

EXPIRE_AT_ONCE = 500
NOT_VALID = "this link is no longer valid: it has expired, has been used, or has been replaced"
CHANGED_MEANWHILE = "your account was changed meanwhile; try again"
MAX_DELAY_MS = 7 * 24 * HOUR_MS
TOO_MUCH_MAIL = "the limits on mail would delay this message by more than 7 days; try again later, or use --link"
_ABOUT = "password-token"


class TokenRow(NamedTuple):
    """A token. `sent_to` and `mail_state`, which is the state of its message's event, are "" if it was not mailed."""

    hash: str
    kind: str
    user: str
    created_by: str
    expires_ms: int
    sent_to: str
    mail_state: str


def check_ttl(ttl_ms: int) -> None:
    """Raises Refuse unless an invitation may be valid for this long."""
    if not 0 < ttl_ms <= MAX_INVITATION_MS:
        raise Refuse(Code.INVALID, f"an invitation must be valid for 1s to {MAX_INVITATION_MS // (24 * HOUR_MS)}d")


class PasswordTokens:
    """Issues, redeems and ends tokens. `sign_in` is the handler of UserSignIn."""

    def __init__(
        self, context: Context, profiles: Profiles, identity: IdentityDomain, mail: MailDomain, sign_in: Handler
    ) -> None:
        self._state, self._settings, self._options, self._audit = context
        self._profiles = profiles
        self._identity = identity
        self._sign_in = sign_in
        self._outbox = mail.outbox
        self._limits = mail.limits
        guarded = identity.managers.guarded
        self.handlers: Handlers = {
            c.UserInvite: guarded(self._invite),
            c.UserInvitationWithdraw: guarded(self._withdraw),
            c.UserInviteOnce: guarded(self._invite_once),
            c.PasswordResetRequest: self._request_reset,
            c.PasswordTokenRedeem: self._redeem,
        }
        identity.users.end_password_tokens = self.end_all_of
        mail.outbox.observers[_ABOUT] = self._mail_changed

    def of_user(self, uid: int, now_ms: int) -> list[TokenRow]:
        """Returns the user's tokens that have not expired."""
        return self._rows("uid = ? AND expires_ms > ? ORDER BY expires_ms, hash", uid, now_ms)

    def is_invited(self, user: UserRow) -> bool:
        """Returns whether the user has no password, but an invitation, which may have expired."""
        return (
            self._settings.level >= RELEASE_0_5
            and not user.password_hash
            and bool(self._rows("uid = ? AND kind = ?", user.uid, INVITATION))
        )

    def usable(self, token_hash: str, now_ms: int) -> tuple[TokenRow, UserRow]:
        """Returns a token and its user. Raises Refuse unless it can set the password now."""
        if self._settings.is_paused:
            raise Refuse(
                Code.CONFLICT, "passwords cannot be set at the moment; try again later, or ask an administrator"
            )
        for token in self._rows("hash = ? AND expires_ms > ?", token_hash, now_ms):
            user = self._user(token.user)
            is_allowed = token.kind == INVITATION or (
                self.is_reset_on and self._profiles.allows_self_service(user.name)
            )
            if is_allowed and not self.account_problem(user, now_ms, token.kind):
                return token, user
        raise Refuse(Code.NOT_FOUND, NOT_VALID)

    @property
    def is_reset_on(self) -> bool:
        """Whether the administrator allows password resets."""
        return bool(self._options.get(PASSWORD_RESET_KEY) == ON)

    @property
    def is_reset_offered(self) -> bool:
        """Whether password resets are allowed, and their messages can be sent."""
        return self.is_reset_on and not self._settings.is_paused and not self.mail_problem()

    def mail_problem(self) -> str:
        """Returns which setting is missing for messages with a link, or ""."""
        if stored_server(self._settings) is None:
            return "the cluster has no mail server; set one with raftmft mail set"
        if not self._options.get(PUBLIC_URL_KEY):
            return f"a link in mail needs the option {PUBLIC_URL_KEY}; set it with raftmft config set"
        return ""

    def account_problem(self, user: UserRow, now_ms: int, kind: str = RESET) -> str:
        """Returns why the user could not log in with a password that this kind of token has set, or ""."""
        name = user.name
        terms = self._profiles.of(user.name).own
        if terms.get("directory"):
            return f"the password of {name} is managed in the LDAP directory {terms['directory']}; set it there"
        if not user.enabled:
            return f"the user {name} is disabled; run raftmft user enable first"
        if terms.get("expires") and now_ms >= moment_ms(terms["expires"]):
            return f"the account of {name} has expired; extend it with raftmft user set --expires"
        if kind == INVITATION and self._settings.level >= RELEASE_0_5:
            if not self._profiles.protocols(name):
                return f"the user {name} may not use any protocol; see raftmft user show --effective"
        elif not self._profiles.allows_protocol(name, HTTPS):
            return (
                f"the user {name} may not use the web client; add https to the protocols of the user and of the "
                "groups that set any, for example with raftmft user set --protocols sftp,https"
            )
        return ""

    def reset_problem(self, user: UserRow, now_ms: int) -> str:
        """Returns why the user gets no message for a password reset now, or ""."""
        if not self.is_reset_offered:
            return "password resets are not available"
        if not self._profiles.allows_self_service(user.name):
            return f"self-service is off for the user {user.name}; run raftmft user invite instead"
        if problem := self.account_problem(user, now_ms) or self._unreachable(user):
            return problem
        if not user.password_hash and not self.is_invited(user):
            return f"the user {user.name} has no password; to give it one, run raftmft user invite"
        return next((limit.refusal for limit in self._reset_limits(user) if self._limits.wait_ms(limit, now_ms)), "")

    def reason_to_skip(self, user: UserRow, now_ms: int, again: bool) -> str:
        """Returns why an invitation of many users omits this one, or "". It never resets an account that is in use."""
        if user.password_hash or self._identity.users.keys(user.name):
            return "has a password or key"
        if self._state.db.execute("SELECT 1 FROM last_logins WHERE uid = ?", (user.uid,)).fetchone():
            return "has logged in before; invite this user alone"
        if not again and any(token.mail_state in ("", WAITING, DONE) for token in self.of_user(user.uid, now_ms)):
            return "has a pending invitation"
        return self.account_problem(user, now_ms, INVITATION)

    def invitation_limits(self, address: str, actor: str) -> list[Limit]:
        """Returns the limits that apply to mailing an invitation."""
        limits = [self._limits.of_address(INVITATION, address)]
        if self._identity.managers.part_of(actor) is not None:
            most = self._options.get(MAIL_USER_KEY)
            limits.append(Limit(f"manager {actor}", most, 24 * HOUR_MS, f"a manager can mail {most} invitations a day"))
        return limits

    # --- apply ---------------------------------------------------------------------------------------------------
    def _invite_once(self, command: c.UserInviteOnce) -> dict[str, Any]:
        if reason := self.reason_to_skip(self._user(command.name), self._state.stamp_ms, command.again):
            return {"skipped": reason}
        value = self._invite(command)
        return value | {"delay_ms": value["expires_ms"] - command.ttl_ms - self._state.stamp_ms}

    def _invite(self, command: c.UserInvite) -> dict[str, Any]:
        user = self._user(command.name)
        now_ms = self._state.stamp_ms
        if problem := self.account_problem(user, now_ms, INVITATION):
            raise Refuse(Code.CONFLICT, problem)
        check_ttl(command.ttl_ms)
        not_sent = ""
        if command.sealed:
            not_sent = "the cluster is paused" if self._settings.is_paused else self._unreachable(user)
        address = self._address_of(user) if command.sealed and not not_sent else ""
        delay_ms = self._count_invitation(address, command) if address else 0
        self.end_all_of(user.uid)
        token = TokenRow(
            command.token_hash,
            INVITATION,
            user.name,
            clipped(command.actor),
            now_ms + delay_ms + command.ttl_ms,
            address,
            "",
        )
        self._add(token, user, command.sealed, command.member, delay_ms)
        self._audit.admin(
            f"user invite {user.name}: {f'mail to {address}' if address else 'link'}", actor=command.actor
        )
        return {"sent_to": address, "not_sent": not_sent, "expires_ms": token.expires_ms}

    def _count_invitation(self, address: str, command: c.UserInvite) -> int:
        """Counts a message toward the limits, and returns its delay in milliseconds."""
        limits = self.invitation_limits(address, command.actor)
        if isinstance(command, c.UserInviteOnce):
            if (delay_ms := max(map(self._limits.reserve, limits))) > MAX_DELAY_MS:
                raise Refuse(Code.LIMIT, TOO_MUCH_MAIL)
            return delay_ms
        try:
            for limit in limits:
                self._limits.take(limit)
        except Refuse as refusal:
            raise Refuse(Code.LIMIT, f"{refusal}, or get the link with --link") from None
        return 0

    def _withdraw(self, command: c.UserInvitationWithdraw) -> dict[str, Any]:
        user = self._user(command.name)
        if not self.of_user(user.uid, self._state.stamp_ms) and not self.is_invited(user):
            raise Refuse(Code.NOT_FOUND, f"the user {user.name} has no pending invitation; see raftmft user show")
        self.end_all_of(user.uid)
        self._audit.admin(f"user uninvite {user.name}", actor=command.actor)
        return {}

    def _request_reset(self, command: c.PasswordResetRequest) -> dict[str, Any]:
        user = self._user(command.name)
        now_ms = self._state.stamp_ms
        if problem := self.reset_problem(user, now_ms):
            raise Refuse(Code.PERMISSION, problem)
        self._check_client(user, command.address)
        for limit in self._reset_limits(user):
            self._limits.take(limit)
        token = TokenRow(command.token_hash, RESET, user.name, "", now_ms + RESET_MS, self._address_of(user), "")
        self._add(token, user, command.sealed, command.member)
        self._audit.record(
            "admin",
            user=user.name,
            target=f"password reset requested: mail to {token.sent_to}",
            member=command.member,
            address=clipped(command.address),
        )
        return {}

    def _redeem(self, command: c.PasswordTokenRedeem) -> dict[str, Any]:
        token, user = self.redeemable(command)
        if not self._profiles.allows_protocol(user.name, HTTPS):
            raise Refuse(Code.CONFLICT, CHANGED_MEANWHILE)
        if not command.password_hash:
            raise Refuse(Code.INVALID, "the new password is empty")
        ended = self.set_password(token, user, command)
        if self._identity.totp.get(user.name) is not None:
            try:  # A refused code undoes the whole entry, which leaves the token and the password as they were.
                ended += self._sign_in(
                    c.UserSignIn(
                        command.member,
                        command.epoch,
                        user.name,
                        command.address,
                        "password+totp",
                        user.credential + 1,
                        command.step,
                        command.ticket,
                    )
                )["sessions"]
            finally:
                self._profiles.forget(user.name)
        self.notify(user, command.member)
        return {"sessions": ended}

    # --- for other handlers --------------------------------------------------------------------------------------
    def redeemable(self, command: c.PasswordTokenRedeem | c.InvitationAccept) -> tuple[TokenRow, UserRow]:
        """Like `usable`, but also checks the client, and that the account is as the node has seen it."""
        token, user = self.usable(command.token_hash, self._state.stamp_ms)
        self._check_client(user, command.address)
        if user.credential != command.credential:
            raise Refuse(Code.CONFLICT, CHANGED_MEANWHILE)
        return token, user

    def set_password(
        self, token: TokenRow, user: UserRow, command: c.PasswordTokenRedeem | c.InvitationAccept
    ) -> list[int]:
        """Sets the password, which ends the user's tokens, and returns the sessions that ended."""
        fields = {"password_hash": command.password_hash, "must_change_password": False}
        ended = self._identity.config_changes.set_own(user.name, fields)
        ended += self._identity.sessions.end_password_logins(user.uid, "password changed")
        self._audit.record(
            "admin",
            user=user.name,
            target=f"user set {user.name}: password, by {token.kind}",
            member=command.member,
            address=clipped(command.address),
        )
        return ended

    def notify(self, user: UserRow, member: str) -> None:
        """Queues the notice of a changed password, if that is possible. The change does not depend on it."""
        address = self._address_of(user)
        if not user.password_hash or not address or stored_server(self._settings) is None or self._outbox.is_full:
            return
        if not self._limits.wait_ms(limit := self._limits.of_address(PASSWORD_CHANGED, address)):
            self._limits.take(limit)
            values = {"user": user.name, "time_ms": self._state.stamp_ms}
            self._outbox.add(MailMessage(PASSWORD_CHANGED, address, user.name, values), member)

    def end_all_of(self, uid: int) -> int:
        """Deletes the user's tokens, withdraws their messages, and returns the number of tokens."""
        return self._end("uid = ?", uid)

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handler of Refound, so that no token outlives a restore or recovery."""
        refound = inner[Refound]

        def handler(command: Refound) -> RefoundValue:
            value = refound(command)
            self._end("1")
            return value

        return {Refound: handler}

    def sweep(self) -> bool:
        """Deletes expired tokens, and returns True if there may be more. An unsent message remains, as a failure."""
        expired = self._rows(
            "expires_ms BETWEEN 1 AND ? ORDER BY expires_ms, hash LIMIT ?", self._state.stamp_ms, EXPIRE_AT_ONCE
        )
        for token in expired:
            if token.kind == INVITATION and self.is_invited(self._user(token.user)):
                self._state.db.execute(
                    "UPDATE password_tokens SET expires_ms = -expires_ms WHERE hash = ?", (token.hash,)
                )
            else:
                self._state.db.execute("DELETE FROM password_tokens WHERE hash = ?", (token.hash,))
        return len(expired) == EXPIRE_AT_ONCE

    def _add(self, token: TokenRow, user: UserRow, sealed: bytes, member: str, delay_ms: int = 0) -> None:
        event = 0
        if token.sent_to:
            values = {"user": user.name, "has_password": bool(user.password_hash)}
            if not self._profiles.allows_protocol(user.name, HTTPS):
                values["protocols"] = self._profiles.protocols(user.name)
            event = self._outbox.add(
                MailMessage(
                    token.kind, token.sent_to, user.name, values, sealed, token.expires_ms, f"{_ABOUT}:{token.hash}"
                ),
                member,
                delay_ms,
            )
        self._state.db.execute(
            "INSERT INTO password_tokens VALUES (?,?,?,?,?,?,?,?)",
            (
                token.hash,
                token.kind,
                user.uid,
                token.created_by,
                token.expires_ms,
                token.sent_to,
                WAITING if event else "",
                event,
            ),
        )

    def _end(self, condition: str, *values: object) -> int:
        if self._settings.level < RELEASE_0_4:
            return 0
        db = self._state.db
        events = db.execute(f"SELECT event FROM password_tokens WHERE {condition}", values).fetchall()
        for (event,) in sorted(events):
            self._outbox.withdraw(event)
        db.execute(f"DELETE FROM password_tokens WHERE {condition}", values)
        return len(events)

    def _mail_changed(self, message: MailMessage, state: str, _error: str) -> None:
        self._state.db.execute(
            "UPDATE password_tokens SET mail_state = ? WHERE hash = ?", (state, message.about.partition(":")[2])
        )

    def _rows(self, condition: str, *values: object) -> list[TokenRow]:
        if self._settings.level < RELEASE_0_4:
            return []
        return [
            TokenRow(*row)
            for row in self._state.db.execute(
                "SELECT hash, kind, name, created_by, expires_ms, sent_to, mail_state FROM password_tokens "
                f"CROSS JOIN users USING (uid) WHERE {condition}",
                values,
            )
        ]

    def _user(self, name: str) -> UserRow:
        if (user := self._identity.users.get(name)) is None:
            raise Refuse(Code.NO_USER, missing(USER, name))
        return user

    def _address_of(self, user: UserRow) -> str:
        return str(self._profiles.of(user.name).own.get(EMAIL, ""))

    def _unreachable(self, user: UserRow) -> str:
        no_address = f"the user {user.name} has no email address; set one with raftmft user set --email"
        return self.mail_problem() or ("" if self._address_of(user) else no_address)

    def _reset_limits(self, user: UserRow) -> tuple[Limit, Limit]:
        return (
            Limit(f"reset of {user.uid}", RESETS_OF_USER, HOUR_MS, "too many resets were requested for this user"),
            self._limits.of_address(RESET, self._address_of(user), RESETS_TO_ADDRESS),
        )

    def _check_client(self, user: UserRow, address: str) -> None:
        """The node checks the login hours, because they depend on its time zones."""
        if self._identity.bans.match(parse_host(address), self._state.access_ms) is not None:
            raise Refuse(Code.PERMISSION, "address banned")
        if why := self._profiles.of(user.name).denial_reason(address, self._state.stamp_ms):
            raise Refuse(Code.PERMISSION, why)
