"""Sign-ins to the control panel. They are replicated, so a sign-in remains valid if its node fails.

One-time codes follow the rules in credentials/totp.py: single use, cluster time and limited attempts.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import ADMIN_PANEL, Handlers
from raftmft.core.identity.admins import commands as c
from raftmft.core.identity.admins.accounts import AdminRow, Admins, actor_of
from raftmft.core.identity.credentials.totp import TRY_EVERY_MS, busy_after_try, check_step
from raftmft.core.option_store import Options
from raftmft.core.options import IDLE_KEY
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

LONGEST_MS = 12 * 3_600_000
"""The maximum lifetime of a sign-in, regardless of activity."""
MAX_SIGN_INS = 16
"""The maximum number of sign-ins per account. One more ends the oldest."""


class SignIn(NamedTuple):
    """A sign-in: the account and its role, the time of its last recorded use, and its expiry."""

    name: str
    role: str
    used_ms: int
    until_ms: int


class SignIns:
    """The sign-ins of all administrators, and their handlers."""

    def __init__(
        self, state: State, settings: ClusterSettings, options: Options, admins: Admins, audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._options = options
        self._admins = admins
        self._audit = audit
        self.handlers: Handlers = {
            c.AdminTry: self._try,
            c.AdminSignIn: self._sign_in,
            c.AdminVouched: self._vouched,
            c.AdminStay: self._stay,
            c.AdminSignOut: self._sign_out,
        }

    def find(self, ticket: str, now_ms: int) -> SignIn | None:
        """Returns the sign-in with this ticket, or None if it does not exist or has expired by `now_ms`."""
        if self._settings.level < ADMIN_PANEL:
            return None
        row = self._state.db.execute(
            "SELECT name, role, used_ms, until_ms FROM sign_ins JOIN admins USING (name) "
            "WHERE ticket = ? AND until_ms > ?",
            (ticket, now_ms),
        ).fetchone()
        return None if row is None else SignIn(*row)

    # --- apply ---------------------------------------------------------------------------------------------------
    def _try(self, command: c.AdminTry) -> dict[str, Any]:
        row = self._proven(command.name, command.credential)
        busy_ms = busy_after_try(row.busy_ms, self._state.stamp_ms)
        if busy_ms is None:
            raise Refuse(Code.LIMIT, "too many wrong one-time codes; wait an hour, or run raftmft admin reset")
        self._state.db.execute("UPDATE admins SET busy_ms = ? WHERE name = ?", (busy_ms, row.name))
        return {"time_ms": self._state.stamp_ms}

    def _sign_in(self, command: c.AdminSignIn) -> dict[str, Any]:
        state = self._state
        row = self._proven(command.name, command.credential)
        check_step(command.step, row.step, state.stamp_ms)
        if not row.password_hash:
            if row.invited_until_ms <= state.stamp_ms or not (command.password_hash and command.sealed):
                raise Refuse(Code.PERMISSION, "the invitation has ended; ask for another (raftmft admin invite)")
            state.db.execute(
                "UPDATE admins SET password_hash = ?, sealed = ?, credential = ?, invitation = NULL, "
                "invited_until_ms = 0 WHERE name = ?",
                (command.password_hash, command.sealed, state.index, row.name),
            )
        state.db.execute(
            "UPDATE admins SET step = ?, busy_ms = busy_ms - ? WHERE name = ?", (command.step, TRY_EVERY_MS, row.name)
        )
        return self._begin(row.name, command, "password+totp" if row.password_hash else "invitation")

    def _vouched(self, command: c.AdminVouched) -> dict[str, Any]:
        provider = self._admins.provider()
        if provider is None or provider.since != command.provider:
            raise Refuse(Code.CONFLICT, "the identity provider was changed meanwhile; sign in again")
        subject = f"{provider.issuer} {command.subject}"
        row = self._admins.of_subject(subject)
        if row is None:
            self._admins.add(c.AdminAdd(command.name, command.role, provider.issuer), subject)
        elif not row.enabled:
            raise Refuse(Code.DISABLED, f"the administrator {row.name} is disabled")
        elif row.role != command.role:
            self._admins.set(c.AdminSet(row.name, command.role, actor=provider.issuer))
        return self._begin(command.name if row is None else row.name, command, "oidc")

    def _stay(self, command: c.AdminStay) -> dict[str, Any]:
        now = self._state.stamp_ms
        self._state.db.execute(
            "UPDATE sign_ins SET used_ms = ?, until_ms = min(?, since_ms + ?) WHERE ticket = ? AND until_ms > ?",
            (now, self._idle_end_ms(), LONGEST_MS, command.ticket, now),
        )
        return {}

    def _sign_out(self, command: c.AdminSignOut) -> dict[str, Any]:
        if (found := self.find(command.ticket, 0)) is not None:
            self._state.db.execute("DELETE FROM sign_ins WHERE ticket = ?", (command.ticket,))
            self._audit.admin("sign-out", actor=actor_of(found.name))
        return {}

    def _proven(self, name: str, credential: int) -> AdminRow:
        row = self._admins.get(name)
        if row is None or not row.enabled or row.credential != credential:
            raise Refuse(Code.STALE_CREDENTIAL, "the account was changed meanwhile")
        return row

    def _begin(self, name: str, command: c.AdminSignIn | c.AdminVouched, how: str) -> dict[str, Any]:
        db = self._state.db
        now = self._state.stamp_ms
        db.execute(
            "DELETE FROM sign_ins WHERE until_ms <= ? OR ticket IN (SELECT ticket FROM sign_ins WHERE name = ? "
            "ORDER BY since_ms DESC, ticket LIMIT -1 OFFSET ?)",
            (now, name, MAX_SIGN_INS - 1),
        )
        db.execute(
            "INSERT OR REPLACE INTO sign_ins VALUES (?,?,?,?,?)", (command.ticket, name, now, now, self._idle_end_ms())
        )
        db.execute("UPDATE admins SET seen_ms = ? WHERE name = ?", (now, name))
        self._audit.record("admin", user=actor_of(name), target=f"sign-in by {how}", address=clipped(command.address))
        return {}

    def _idle_end_ms(self) -> int:
        return self._state.stamp_ms + 1000 * int(self._options.get(IDLE_KEY))
