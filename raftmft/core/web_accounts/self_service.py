"""Changes that users make to their own password, SSH keys, second factor and recovery codes.

A change needs an HTTPS session that began with the password, or that belongs to a sign-in whose user has authenticated
within RECENT_MS. A stolen cookie or an unattended browser therefore cannot be turned into lasting access.

A user cannot undo what an administrator has set:

- A second factor that an administrator turned on, or that is required, may be replaced, but not removed.
  `own_totp` lists the users who turned theirs on themselves.
- The restrictions of a key return if the user removes the key and adds it again. `own_keys` remembers them
  (`is_imposed`), and also the restrictions that users chose themselves, to tell the two apart.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_6, WEB_ACCESS, Handler, Handlers
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.commands import UserKeyAdd, UserKeyRemove
from raftmft.core.identity.credentials.commands import UserTotp
from raftmft.core.identity.credentials.key_restrictions import parse_key_line, with_limits
from raftmft.core.identity.credentials.totp import Totp
from raftmft.core.identity.users import MAX_KEYS, KeyRow, UserRow, Users
from raftmft.core.options import ON, SELF_SERVICE_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.state import Refuse
from raftmft.core.web_accounts import commands as c
from raftmft.core.web_accounts.sign_ins import UserSignInRow, UserSignIns
from raftmft.core.wiring import Context

RECENT_MS = 10 * 60_000
MAX_IMPOSED = MAX_KEYS
"""The maximum number of removed keys per user whose restrictions are remembered."""


class AccountOwner(NamedTuple):
    """The user of a session that may manage the account. `sign_in` is None if the session began with the password."""

    user: UserRow
    sign_in: UserSignInRow | None


class SelfService:
    """Decides what users may change about their own accounts, and applies those changes."""

    def __init__(self, context: Context, profiles: Profiles, users: Users, totp: Totp, sign_ins: UserSignIns) -> None:
        self._state, self._settings, self._options, self._audit = context
        self._profiles = profiles
        self._users = users
        self._totp = totp
        self._sign_ins = sign_ins
        self.handlers: Handlers = {
            c.UserConfirm: self._confirm,
            c.OwnPasswordSet: self._set_password,
            c.OwnKeyAdd: self._add_key,
            c.OwnKeyRemove: self._remove_key,
            c.OwnTotpSet: self._set_totp,
            c.OwnRecoveryCodesSet: self._set_recovery_codes,
        }
        users.forget_web_account = self._forget

    def is_on_for(self, user: str) -> bool:
        """Returns whether the user may change their own credentials."""
        return self._options.get(SELF_SERVICE_KEY) == ON and self._profiles.allows_self_service(user)

    def is_local(self, user: str) -> bool:
        """Returns whether the user's password and keys are managed here, and not in an LDAP directory."""
        return not self._profiles.catalog.terms(USER, user).get("directory")

    def is_totp_required(self, user: UserRow) -> bool:
        """Returns whether an administrator turned the user's second factor on, or one is required."""
        return self._is_totp_imposed(user) or self._totp.is_required(user.name)

    def _is_totp_imposed(self, user: UserRow) -> bool:
        is_own = self._state.db.execute("SELECT 1 FROM own_totp WHERE uid = ?", (user.uid,)).fetchone() is not None
        return not is_own and self._totp.get(user.name) is not None

    def owner(self, session: int) -> AccountOwner:
        """Returns who may see the account in this session. Raises Refuse for a session of an API key or a link."""
        who = session_of(self._state, session)
        user = self._users.get(who.user)
        sign_in = self._sign_ins.of_session(session)
        assert user is not None
        if not who.enabled:
            raise Refuse(Code.DISABLED, "the user is disabled")
        row = self._state.db.execute("SELECT protocol, source FROM sessions WHERE id = ?", (session,)).fetchone()
        if sign_in is None and tuple(row) != (HTTPS, ""):
            raise Refuse(Code.PERMISSION, "an API key cannot manage its account; sign in, or use the password")
        return AccountOwner(user, sign_in)

    def permitted(self, session: int) -> AccountOwner:
        """Like `owner`, but also raises Refuse if self-service is off."""
        owner = self.owner(session)
        if not self.is_on_for(owner.user.name):
            raise Refuse(Code.PERMISSION, "self-service is turned off; ask an administrator to make this change")
        return owner

    def confirmed(self, session: int, now_ms: int) -> AccountOwner:
        """Like `permitted`, but also raises Refuse(STALE_CREDENTIAL) unless the user has authenticated recently."""
        owner = self.permitted(session)
        if owner.sign_in is not None and now_ms - owner.sign_in.confirmed_ms > RECENT_MS:
            raise Refuse(Code.STALE_CREDENTIAL, "confirm your password, or sign in again, to make this change")
        return owner

    def with_password(self, session: int) -> AccountOwner:
        """Like `permitted`, but also raises Refuse unless the user has a password that is stored here."""
        owner = self.permitted(session)
        if not self.is_local(owner.user.name):
            raise Refuse(Code.PERMISSION, "your password is managed in a directory; change it there")
        if not owner.user.password_hash:
            raise Refuse(Code.PERMISSION, "your account has no password; only an administrator can set one")
        return owner

    # --- apply ---------------------------------------------------------------------------------------------------
    def _confirm(self, command: c.UserConfirm) -> dict[str, Any]:
        user, sign_in = self.owner(command.session)
        _check_credential(user, command.credential)
        if sign_in is not None:
            self._sign_ins.confirm(sign_in)
        return {"sessions": []}

    def _set_password(self, command: c.OwnPasswordSet) -> dict[str, Any]:
        user, sign_in = self.with_password(command.session)
        _check_credential(user, command.credential)
        if not command.password_hash:
            raise Refuse(Code.INVALID, "the new password is empty")
        self._audit.admin(f"user set {user.name}: password", actor=user.name)
        ended = self._users.write(user.name, {"password_hash": command.password_hash}, is_new=False)
        if sign_in is not None:
            self._sign_ins.begin(user.uid, command.ticket, sign_in.method)
        return {"sessions": ended}

    def _add_key(self, command: c.OwnKeyAdd) -> dict[str, Any]:
        user = self._key_owner(command.session)
        db = self._state.db
        line, fingerprint, chosen = parse_key_line(command.key)
        if any(key.fingerprint == fingerprint for key in self._users.keys(user.name)):
            raise Refuse(Code.EXISTS, f"you have this key already ({fingerprint})")
        db.execute(
            "DELETE FROM own_keys WHERE uid = ?1 AND NOT is_imposed AND fingerprint NOT IN "
            "(SELECT fingerprint FROM user_keys WHERE uid = ?1)",
            (user.uid,),
        )
        imposed = db.execute(
            "SELECT sources, expires_ms FROM own_keys WHERE uid = ? AND fingerprint = ?", (user.uid, fingerprint)
        ).fetchone()
        if imposed is None:
            db.execute(
                "INSERT INTO own_keys VALUES (?,?,?,?,0)",
                (user.uid, fingerprint, ",".join(chosen.sources), chosen.expires_ms),
            )
            return self._users.add_key(UserKeyAdd(user.name, command.key, user.name))
        sources, expires_ms = imposed
        if 0 < expires_ms <= self._state.access_ms:
            raise Refuse(Code.PERMISSION, "an administrator let this key expire; create a new key")
        return self._users.add_key(
            UserKeyAdd(user.name, with_limits(line, sources or None, expires_ms or None), user.name)
        )

    def _remove_key(self, command: c.OwnKeyRemove) -> dict[str, Any]:
        user = self._key_owner(command.session)
        db = self._state.db
        key = next((key for key in self._users.keys(user.name) if key.fingerprint == command.fingerprint), None)
        if key is None:
            raise Refuse(Code.NOT_FOUND, "you have no key with this fingerprint")
        if self.remember_restrictions(user.uid, key):
            (imposed,) = db.execute(
                "SELECT count(*) FROM own_keys WHERE uid = ? AND is_imposed", (user.uid,)
            ).fetchone()
            if imposed > MAX_IMPOSED:
                raise Refuse(Code.LIMIT, "you cannot remove any more restricted keys; ask an administrator")
        return self._users.remove_key(UserKeyRemove(user.name, key.fingerprint, user.name))

    def _key_owner(self, session: int) -> UserRow:
        user = self.confirmed(session, self._state.stamp_ms).user
        if not self.is_local(user.name):
            raise Refuse(Code.PERMISSION, "your SSH keys are managed in a directory; change them there")
        return user

    def _set_totp(self, command: c.OwnTotpSet) -> dict[str, Any]:
        db = self._state.db
        user, sign_in = self.confirmed(command.session, self._state.stamp_ms)
        is_imposed = self._is_totp_imposed(user)
        if not command.sealed and self.is_totp_required(user):
            raise Refuse(Code.PERMISSION, "an administrator requires your second factor; you can only replace it")
        if not command.sealed and self._totp.get(user.name) is None:
            raise Refuse(Code.NOT_FOUND, "you have no second factor")
        ended = self._totp.set(UserTotp(user.name, command.sealed, user.name)).get("sessions", [])
        db.execute("DELETE FROM own_totp WHERE uid = ?", (user.uid,))
        if command.sealed:
            self._totp.confirm(user.uid, command.step)
            if not is_imposed:
                db.execute("INSERT INTO own_totp VALUES (?)", (user.uid,))
        return {"sessions": ended + self._sign_ins.end_all_of(user.uid, "second factor changed", keep=sign_in)}

    def _set_recovery_codes(self, command: c.OwnRecoveryCodesSet) -> dict[str, Any]:
        user = self.confirmed(command.session, self._state.stamp_ms).user
        if self._totp.get(user.name) is None:
            raise Refuse(Code.NOT_FOUND, "you have no second factor; set one up first")
        self._totp.recovery.replace(user.uid, command.hashes)
        self._audit.admin(f"user totp recovery codes created {user.name}", actor=user.name)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def remember_restrictions(self, uid: int, key: KeyRow) -> bool:
        """Keeps what an administrator has imposed on a key that is being removed, and returns whether there is any."""
        db = self._state.db
        which = (uid, key.fingerprint)
        restrictions = (",".join(key.sources), key.expires_ms)
        chosen = db.execute(
            "SELECT sources, expires_ms FROM own_keys WHERE uid = ? AND fingerprint = ? AND NOT is_imposed", which
        ).fetchone()
        db.execute("DELETE FROM own_keys WHERE uid = ? AND fingerprint = ?", which)
        is_imposed = any(restrictions) and restrictions != chosen
        if is_imposed:
            db.execute("INSERT INTO own_keys VALUES (?,?,?,?,1)", (*which, *restrictions))
        return is_imposed

    def with_confirmation(self, inner: Handler) -> Handler:
        """Wraps the handler of a command with which a session's user creates another credential."""

        def handler(command: Any) -> dict[str, Any]:
            self.confirmed(command.session, self._state.stamp_ms)
            return inner(command)

        return handler

    def with_requirement(self, set_totp: Handler) -> Handler:
        """Wraps the handler of an administrator's UserTotp: it overrides the user's choice, and signs the user out."""

        def handler(command: UserTotp) -> dict[str, Any]:
            value = set_totp(command)
            user = self._users.get(command.name)
            if user is None or self._settings.level < WEB_ACCESS:
                return value
            self._state.db.execute("DELETE FROM own_totp WHERE uid = ?", (user.uid,))
            ended = value.get("sessions", []) + self._sign_ins.end_all_of(user.uid, "second factor changed")
            return {"sessions": ended} if ended else {}

        return handler

    def _forget(self, uid: int) -> None:
        """Deletes what is stored about a user who is being removed."""
        self._totp.recovery.delete(uid)
        if self._settings.level >= WEB_ACCESS:
            for table in ("own_keys", "own_totp", "user_sign_ins"):
                self._state.db.execute(f"DELETE FROM {table} WHERE uid = ?", (uid,))
        if WEB_ACCESS <= self._settings.level < RELEASE_0_6:  # see provider.py
            self._state.db.execute("DELETE FROM user_subjects WHERE uid = ?", (uid,))


def _check_credential(user: UserRow, credential: int) -> None:
    if user.credential != credential:
        raise Refuse(Code.CONFLICT, "your account was changed meanwhile; try again")
