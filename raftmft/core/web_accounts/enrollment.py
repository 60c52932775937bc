"""The second factor that the cluster or a group requires: how users enroll, and what ends when the requirement begins.

A member without a second factor gets no session with a password or an SSH key (`Sessions.login`), and no sign-in
(`UserSignIns.begin`). The only way in is UserEnroll, which stores the factor and signs in with the same entry. No
half-authenticated state exists in between. Storing a factor changes the user's credential number, so the second of two
concurrent enrollments is rejected.

When the requirement begins, it ends what an administrator's UserTotp ends: sign-ins, and the HTTPS sessions that stand
in for a password. Other sessions continue, and API keys, links and pull jobs need no second factor.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.identity.access.fields import GROUP, OPTION, USER
from raftmft.core.identity.credentials.commands import UserTotp
from raftmft.core.identity.sessions import Ids
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.options import TOTP_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.state import Refuse
from raftmft.core.web_accounts.commands import UserEnroll
from raftmft.core.web_accounts.sign_ins import UserSignIns
from raftmft.core.wiring import Context

_WHY = "second factor required"
_IS_SIGNED_IN = f"uid IN (SELECT uid FROM user_sign_ins UNION SELECT uid FROM sessions WHERE protocol = '{HTTPS}')"
_AFFECTED = {
    USER: "WHERE name = :name",
    OPTION: f"WHERE {_IS_SIGNED_IN}",
    GROUP: f"CROSS JOIN memberships ON user = name WHERE of_group = :name AND {_IS_SIGNED_IN}",
}


class Enrollment:
    """Applies UserEnroll, and signs out the users to whom a requirement begins to apply."""

    def __init__(self, context: Context, identity: IdentityDomain, sign_ins: UserSignIns) -> None:
        self._state = context.state
        self._sign_ins = sign_ins
        self._totp = identity.totp
        self._sessions = identity.sessions
        self.handlers: Handlers = {UserEnroll: self._enroll}
        identity.config_changes.sign_out_unenrolled = self._sign_out_unenrolled
        context.options.observers[TOTP_KEY] = lambda: {"sessions": self._sign_out_unenrolled(OPTION, TOTP_KEY)}

    def _enroll(self, command: UserEnroll) -> dict[str, Any]:
        uid = self._sign_ins.authenticate(command)
        if not self._totp.is_outstanding(command.user):
            raise Refuse(Code.STALE_CREDENTIAL, "the user no longer has to set up a second factor; sign in again")
        if not command.sealed:
            raise Refuse(Code.INVALID, "the seed is empty")
        self._totp.set(UserTotp(command.user, command.sealed, command.user))
        self._totp.confirm(uid, command.seed_step)
        self._totp.recovery.replace(uid, command.recovery_hashes)
        self._state.db.execute("INSERT OR IGNORE INTO own_totp VALUES (?)", (uid,))
        return self._sign_ins.admit(uid, command, f"{command.method}+totp")

    def _sign_out_unenrolled(self, kind: str, name: str) -> Ids:
        query = f"SELECT uid, name FROM users {_AFFECTED[kind]} ORDER BY uid"
        ended: Ids = []
        for uid, user in self._state.db.execute(query, {"name": name}).fetchall():
            if self._totp.is_outstanding(user):
                ended += self._sessions.end_by_password(uid, _WHY) + self._sign_ins.end_all_of(uid, _WHY)
        return ended
