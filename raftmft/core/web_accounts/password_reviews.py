"""Records when passwords change, and takes them through the stages of identity/password_ages.py.

A stage and its message are one entry, so each message is queued once in the whole cluster. While many messages are
waiting, warnings are postponed, and with them the expiries that they announce. That keeps the queue free for
invitations and resets.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import RELEASE_0_6, Handlers
from raftmft.core.identity.access.fields import EMAIL
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.commands import PasswordsReview
from raftmft.core.identity.password_ages import EXPIRED, REMINDED, UNANNOUNCED, WARNED, Age, Password, PasswordAges
from raftmft.core.identity.users import Users
from raftmft.core.mail.outbox import MailMessage
from raftmft.core.mail.server import stored_server
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS, SFTP
from raftmft.core.state import Refuse
from raftmft.core.validity import DAY_MS, SOON_MS
from raftmft.core.web_accounts.self_service import SelfService
from raftmft.core.wiring import Context

PASSWORD_EXPIRY = "password-expiry"
"""The name of the mail template."""
MAX_REVIEWED = 100
MAX_WAITING_MAIL = 1000
MAX_MAIL_DELAY_MS = DAY_MS
"""A message is omitted if the limit for its address, which many users may share, would delay it for longer."""


class PasswordReviews:
    """Writes the table `password_ages`."""

    def __init__(
        self, context: Context, profiles: Profiles, users: Users, self_service: SelfService, mail: MailDomain
    ) -> None:
        self._state, self._settings, self._options, self._audit = context
        self._profiles = profiles
        self._self_service = self_service
        self._mail = mail
        self.ages = PasswordAges(profiles.catalog, self._options)
        self.handlers: Handlers = {PasswordsReview: self._review}
        users.on_password = self._password_changed

    def restored(self) -> None:
        """Withdraws the announced expiries of a restored state, so that its users get their full notice again."""
        if self._settings.level < RELEASE_0_6:
            return
        query = "SELECT uid, changed_ms, seen_ms FROM password_ages WHERE stage IN (?,?) ORDER BY uid"
        for uid, changed_ms, seen_ms in self._state.db.execute(query, (WARNED, REMINDED)).fetchall():
            self._withdraw_message(uid)
            self._store(uid, Age(changed_ms, seen_ms))

    def _password_changed(self, uid: int, has_password: bool) -> None:
        if self._settings.level < RELEASE_0_6:
            return
        self._withdraw_message(uid)
        self._state.db.execute("DELETE FROM password_ages WHERE uid = ?", (uid,))
        if has_password:
            self._store(uid, Age(self._state.access_ms, self._state.access_ms))

    def _review(self, command: PasswordsReview) -> dict[str, Any]:
        if len(command.users) > MAX_REVIEWED:
            raise Refuse(Code.INVALID, f"at most {MAX_REVIEWED} passwords can be reviewed at once")
        if self._settings.is_paused:
            return {"postponed": True}
        now_ms = self._state.access_ms
        is_queue_long = self._mail.outbox.waiting_count >= MAX_WAITING_MAIL
        is_postponed = False
        for password in filter(None, map(self.ages.of, command.users)):
            before = password.age
            age = before.reviewed(password.days, now_ms)
            if age == before or not password.is_usable(now_ms):
                continue
            has_mail = age.stage != UNANNOUNCED and bool(password.own.get(EMAIL) and stored_server(self._settings))
            if has_mail and is_queue_long and age.stage != EXPIRED:
                is_postponed = True
                continue
            self._withdraw_message(password.uid)
            event = self._queue_message(password, age, command.member) if has_mail and not is_queue_long else 0
            self._store(password.uid, age, event)
            if age.stage == EXPIRED:
                self._audit.record("admin", user=password.user, target=f"password of {password.user} expired")
        return {"postponed": is_postponed}

    def _queue_message(self, password: Password, age: Age, member: str) -> int:
        """Returns the message's event, or 0 if it is omitted."""
        user = password.user
        address = password.own[EMAIL]
        limit = self._mail.limits.of_address(PASSWORD_EXPIRY, address)
        if self._mail.limits.wait_ms(limit) > MAX_MAIL_DELAY_MS:
            return 0
        usable = self._profiles.protocols(user) if self._self_service.is_on_for(user) else []
        values = {
            "user": user,
            "time_ms": age.deadline_ms,
            "is_expired": age.stage == EXPIRED,
            "protocols": [protocol for protocol in usable if protocol in (HTTPS, SFTP)],
            "has_url": bool(self._options.get(PUBLIC_URL_KEY)),
        }
        message = MailMessage(PASSWORD_EXPIRY, address, user, values, expires_ms=self._state.access_ms + SOON_MS)
        return self._mail.outbox.add(message, member, self._mail.limits.reserve(limit))

    def _withdraw_message(self, uid: int) -> None:
        for (event,) in self._state.db.execute("SELECT event FROM password_ages WHERE uid = ?", (uid,)).fetchall():
            self._mail.outbox.withdraw(event)

    def _store(self, uid: int, age: Age, event: int = 0) -> None:
        self._state.db.execute("INSERT OR REPLACE INTO password_ages VALUES (?,?,?,?,?,?)", (uid, *age, event))
