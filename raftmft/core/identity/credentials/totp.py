"""One-time codes (TOTP, RFC 6238): which users need them, which codes were used, and how many attempts remain.

The state stores a user's seed only in sealed form, so `apply` cannot check a code. The member that receives the code
checks it, and this module enforces three cluster-wide rules:

- *Single use.* Login carries the code's *step*, which is the number of its 30-second interval. A step is rejected
  unless it is greater than the last one used. If two logins use the same code, on any members, only the one with the
  lower Raft index succeeds (RFC 6238, section 5.2).
- *Cluster time.* Codes are checked against the entry's own timestamp, which is the median of the voters' clocks. A
  member with a wrong clock, even the leader, therefore neither refuses valid codes nor accepts old ones. The state's
  time is not used, because it stands still, possibly for years, after most clocks were once ahead. A step in the future
  is rejected too, since one faulty member could otherwise use up all of a user's future codes.
- *Limited attempts.* There are a million codes, and three are valid at any time. Each attempt is committed before the
  code is checked, so more connections or members do not give more attempts. A user has MAX_TRIES attempts, and regains
  one every TRY_EVERY_MS; a correct code refunds its attempt. An attacker who tries continuously for a year succeeds
  with a probability below 3%. An attempt requires the correct first factor, so unauthenticated clients cannot exhaust a
  user's attempts. Someone who has stolen the password can, but changing the password or keys resets the attempts.

From feature level 13, a recovery code can replace a one-time code (recovery_codes.py), and a group can require a second
factor from its members (web_accounts/enrollment.py). From level 14, so can the cluster.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.identity.credentials.commands import RecoveryCodesDelete, UserTotp, VaultMake
from raftmft.core.identity.credentials.recovery_codes import RecoveryCodes
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

STEP_MS = 30_000
EARLY_LATE_STEPS = 1
"""The number of steps by which a code may be early or late."""
MAX_TRIES = 10
TRY_EVERY_MS = 3_600_000
NO_TRIES_LEFT = "too many wrong one-time codes; wait an hour, or change the user's password"
NOT_ENROLLED = "a group requires a second factor, which the user must first set up in the web client"
NOT_ENROLLED_FOR_CLUSTER = "the cluster requires a second factor, which the user must first set up"
"""Callers recognize these rejections by their replicated texts, so they cannot be reworded."""
MAX_SEALED_BYTES = 512
MAX_VAULT_BYTES = 64 << 10
CLUSTER = "cluster"
_SETTINGS = (
    "SELECT name, fields FROM memberships CROSS JOIN terms ON kind = 'group' AND name = of_group "
    "WHERE user = ? AND instr(fields, 'totp_')"
)
_OWN_SETTINGS = "SELECT fields FROM users u LEFT JOIN terms t ON kind = 'user' AND t.name = u.name WHERE u.name = ?"


@immutable
class TotpRow:
    """A user's sealed seed, and the step of the last code that was used."""

    sealed: bytes
    step: int


class Totp:
    """The one-time code settings of all users. `Sessions` calls `use` and `attempt` after its own login checks."""

    def __init__(
        self, state: State, settings: ClusterSettings, is_default: Callable[[], bool], audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._is_default = is_default
        self._audit = audit
        self.recovery = RecoveryCodes(state, settings, audit)
        self.end_password_sessions: Callable[[int, str], list[int]] = lambda uid, why: []
        self.handlers: Handlers = {
            UserTotp: self.set,
            VaultMake: self.make_vault,
            RecoveryCodesDelete: self.recovery.delete_of_user,
        }

    def get(self, user: str) -> TotpRow | None:
        """Returns the user's seed and last step, or None if the user does not exist or needs no codes."""
        row = self._state.db.execute(
            "SELECT t.sealed, t.step FROM totp t JOIN users u ON u.uid = t.uid WHERE u.name = ? AND t.sealed <> x''",
            (user,),
        ).fetchone()
        return None if row is None else TotpRow(*row)

    @property
    def is_used(self) -> bool:
        """Whether any user needs one-time codes."""
        return self._state.db.execute("SELECT 1 FROM totp WHERE sealed <> x'' LIMIT 1").fetchone() is not None

    def requirement(self, user: str) -> str:
        """Returns what requires a second factor from the user: "group NAME", CLUSTER or ""."""
        if self._settings.level < RELEASE_0_4:
            return ""
        is_default = self._is_default()
        rows = self._state.db.execute(_SETTINGS, (user,)).fetchall()
        if not rows and not is_default:
            return ""
        own = self._state.db.execute(_OWN_SETTINGS, (user,)).fetchone()
        groups = {name: json.loads(fields) for name, fields in rows}
        return "" if own is None else requirement_of(json.loads(own[0] or "{}"), groups, is_default)

    def is_required(self, user: str) -> bool:
        """Returns whether the cluster or a group requires a second factor from the user."""
        return bool(self.requirement(user))

    def is_outstanding(self, user: str) -> bool:
        """Returns whether a second factor is required that the user does not have yet."""
        return self.is_required(user) and self.get(user) is None

    def enrollment_problem(self, user: str) -> str:
        """Returns the reason for refusing the logins of a user who must enroll, or ""."""
        if not self.is_outstanding(user):
            return ""
        return NOT_ENROLLED_FOR_CLUSTER if self.requirement(user) == CLUSTER else NOT_ENROLLED

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: UserTotp) -> dict[str, Any]:
        """Sets or clears a user's seed. The last step is kept, so a used code stays invalid if the seed is restored."""
        db = self._state.db
        row = db.execute("SELECT uid FROM users WHERE name = ?", (command.name,)).fetchone()
        if row is None:
            raise Refuse(Code.NO_USER, f"there is no user {clipped(command.name, 64)}")
        if len(command.sealed) > MAX_SEALED_BYTES:
            raise Refuse(Code.INVALID, f"a sealed seed has at most {MAX_SEALED_BYTES} bytes")
        if (present := self.get(command.name)) is not None and present.sealed != command.sealed:
            self.recovery.delete(row[0])
        db.execute(
            "INSERT INTO totp VALUES (?,?,0,0,0) ON CONFLICT (uid) DO UPDATE SET sealed = excluded.sealed",
            (row[0], command.sealed),
        )
        db.execute("UPDATE users SET credential = credential + 1 WHERE uid = ?", row)
        self._audit.admin(f"user totp {'enable' if command.sealed else 'disable'} {command.name}", actor=command.actor)
        ended = self.end_password_sessions(row[0], "second factor enabled") if command.sealed else []
        return {"sessions": ended} if ended else {}

    def make_vault(self, command: VaultMake) -> dict[str, Any]:
        """Stores the vault's first key (node/keys/vault.py). KeyRotate and Refound replace the vault later."""
        if command.base != self._settings.key:
            raise Refuse(Code.CONFLICT, "the cluster key was changed meanwhile; try again")
        if not 0 < len(command.sealed) <= MAX_VAULT_BYTES:
            raise Refuse(Code.INVALID, f"a sealed vault has 1 to {MAX_VAULT_BYTES} bytes")
        if not self._settings.sealed_vault:
            self._settings.put("sealed_vault", command.sealed)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def attempt(self, uid: int, credential: int) -> dict[str, Any]:
        """Uses up one of the user's attempts. The column `busy_ms` is the time at which all attempts are restored."""
        now = self._state.stamp_ms
        if (attempt := self.next_attempt(uid, credential, now)) is None:
            raise Refuse(Code.LIMIT, NO_TRIES_LEFT)
        step, busy_ms = attempt
        self._state.db.execute("UPDATE totp SET busy_ms = ?, credential = ? WHERE uid = ?", (busy_ms, credential, uid))
        return {"time_ms": now, "step": step}

    def next_attempt(self, uid: int, credential: int, now_ms: int) -> tuple[int, int] | None:
        """Returns the last step, and `busy_ms` after one more attempt. Returns None if none is left. Raises Refuse."""
        row = self._state.db.execute(
            "SELECT step, busy_ms, credential FROM totp WHERE uid = ? AND sealed <> x''", (uid,)
        ).fetchone()
        if row is None:
            raise Refuse(Code.INVALID, "the user needs no one-time codes")
        step, busy_ms, proven = row
        busy_ms = busy_after_try(busy_ms if proven == credential else 0, now_ms)
        return None if busy_ms is None else (step, busy_ms)

    def use(self, uid: int, step: int) -> None:
        """Marks the code of `step` as used; 0 means that none was given.

        Raises Refuse if the login must not proceed.
        """
        if not step and not self._state.cache.may_have_rows["totp"]:
            return
        row = self._state.db.execute("SELECT step FROM totp WHERE uid = ? AND sealed <> x''", (uid,)).fetchone()
        if row is None and not step:
            return
        if row is None or not step:
            raise Refuse(Code.INVALID, "one-time codes were turned on or off meanwhile; log in again")
        if step < 0 and self.recovery.is_available:
            self.recovery.use(uid, -step)
        else:
            check_step(step, row[0], self._state.stamp_ms)
        self._state.db.execute(
            "UPDATE totp SET step = max(step, ?), busy_ms = busy_ms - ? WHERE uid = ?", (step, TRY_EVERY_MS, uid)
        )

    def confirm(self, uid: int, step: int) -> None:
        """Marks the code that confirmed a new seed as used. Raises Refuse."""
        check_step(step, 0, self._state.stamp_ms)
        self._state.db.execute("UPDATE totp SET step = max(step, ?) WHERE uid = ?", (step, uid))

    def check_enrolled(self, user: str) -> None:
        """Raises Refuse if a second factor is required that the user does not have yet."""
        if problem := self.enrollment_problem(user):
            raise Refuse(Code.PERMISSION, problem)


def requirement_of(own: Mapping[str, Any], groups: Mapping[str, Mapping[str, Any]], is_default: bool) -> str:
    """See `Totp.requirement`. A user's own exemption overrides everything, and a group's only the cluster's default."""
    if own.get("totp_exempt"):
        return ""
    if requiring := [name for name, fields in groups.items() if fields.get("totp_required")]:
        return f"group {min(requiring)}"
    return CLUSTER if is_default and not any(fields.get("totp_exempt") for fields in groups.values()) else ""


def busy_after_try(busy_ms: int, now_ms: int) -> int | None:
    """Returns when all attempts will be restored after one more is used, or None if no attempt is left."""
    most = now_ms + MAX_TRIES * TRY_EVERY_MS
    if busy_ms > most + TRY_EVERY_MS:  # stored while the clocks were ahead
        busy_ms = 0
    busy_ms = max(busy_ms, now_ms) + TRY_EVERY_MS
    return None if busy_ms > most else busy_ms


def check_step(step: int, last: int, now_ms: int) -> None:
    """Raises Refuse if `step` is in the future or not greater than `last`, the last step used."""
    # Allows one more step than a member accepts, because the median time may have moved back slightly since TotpTry.
    if step > now_ms // STEP_MS + EARLY_LATE_STEPS + 1:
        raise Refuse(Code.INVALID, "the one-time code is from the future; compare the members' clocks")
    if step <= last:
        raise Refuse(Code.CONFLICT, "the one-time code was used already; wait for the next one")
