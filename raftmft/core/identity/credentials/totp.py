"""One-time codes (TOTP, RFC 6238) of the whole cluster: who needs them, which were used, how many may be tried.

The state holds a user's seed only sealed, so that `apply` cannot check a code. The member to which it is shown does,
and what must hold for the cluster is decided here:

- *Once.* Login carries the step (half a minute's number) of the code. A step that is not greater than the last one used
  is refused: of two logins by one code, at whatever members, the one with the lower Raft index gets in (RFC 6238, 5.2).
- *Now.* The time that counts is the stamp of the entry itself: the median of the voters' clocks. So a member whose own
  clock is wrong, the leader's too, neither turns anybody away nor takes old codes. It is not the state's time, which
  stands still for as long as most clocks once were ahead, for years perhaps. A step from the future is refused here as
  well, or a single mad member could use up all codes that a user will ever have.
- *Few tries.* A code is one of a million, and three are good at a time. Each try is committed before the code is looked
  at, so that no number of connections and members gives more of them: MAX_TRIES at once, then one in TRY_EVERY_MS; a
  right code gives its try back. So somebody who tries all the time finds one within a year with a chance of under 3 %.
  A try needs the right first factor, so that strangers cannot use up a user's. Somebody who stole a password can; but
  another password or key begins anew.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.identity.credentials.commands import UserTotp, VaultMake
from raftmft.core.outcome import Code
from raftmft.core.settings import Settings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

STEP_MS = 30_000
EARLY_LATE_STEPS = 1
"""How many steps a code may be ahead or behind."""
MAX_TRIES = 10
TRY_EVERY_MS = 3_600_000
MAX_SEALED_BYTES = 512
MAX_VAULT_BYTES = 64 << 10


@dataclass(frozen=True, slots=True)
class TotpRow:
    """What a user's codes are made with, and the last step of which one was used."""

    sealed: bytes
    step: int


class Totp:
    """All users' one-time codes. `use` and `attempt` are for logins that are admitted otherwise (sessions.py)."""

    def __init__(self, state: State, settings: Settings, audit: AuditWriter) -> None:
        self._state, self._settings, self._audit = state, settings, audit
        self.handlers: Handlers = {
            UserTotp: self.set, VaultMake: self.make_vault}

    def get(self, user: str) -> TotpRow | None:
        """None if the user needs no codes, or is none."""
        row = self._state.db.execute("SELECT t.sealed, t.step FROM totp t JOIN users u ON u.uid = t.uid "
                                     "WHERE u.name = ? AND t.sealed <> x''", (user,)).fetchone()
        return None if row is None else TotpRow(*row)

    @property
    def is_used(self) -> bool:
        """Whether any user needs codes."""
        return self._state.db.execute("SELECT 1 FROM totp WHERE sealed <> x'' LIMIT 1").fetchone() is not None

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: UserTotp) -> dict[str, Any]:
        """Another seed, or none. The step stays, also without a seed: a code that was used is, if that seed returns."""
        db = self._state.db
        row = db.execute("SELECT uid FROM users WHERE name = ?", (command.name,)).fetchone()
        if row is None:
            raise Refuse(Code.NO_USER, f"there is no user {clipped(command.name, 64)}")
        if len(command.sealed) > MAX_SEALED_BYTES:
            raise Refuse(Code.INVALID, f"a sealed seed has at most {MAX_SEALED_BYTES} bytes")
        db.execute("INSERT INTO totp VALUES (?,?,0,0,0) ON CONFLICT (uid) DO UPDATE SET sealed = excluded.sealed",
                   (row[0], command.sealed))
        db.execute("UPDATE users SET credential = credential + 1 WHERE uid = ?", row)
        self._audit.admin(f"user totp {'enable' if command.sealed else 'disable'} {command.name}", actor=command.actor)
        return {}

    def make_vault(self, command: VaultMake) -> dict[str, Any]:
        """The first key of the vault (node/keys/vault.py); KeyRotate and Refound bring further ones."""
        if command.base != self._settings.key:
            raise Refuse(Code.CONFLICT, "the cluster key was changed meanwhile; try again")
        if not 0 < len(command.sealed) <= MAX_VAULT_BYTES:
            raise Refuse(Code.INVALID, f"a sealed vault has 1 to {MAX_VAULT_BYTES} bytes")
        if not self._settings.sealed_vault:
            self._settings.put("sealed_vault", command.sealed)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def attempt(self, uid: int, credential: int) -> dict[str, Any]:
        """Takes one of the user's tries: `busy_ms` is when all will be back."""
        now = self._state.stamp_ms
        row = self._state.db.execute("SELECT step, busy_ms, credential FROM totp WHERE uid = ? AND sealed <> x''",
                                     (uid,)).fetchone()
        if row is None:
            raise Refuse(Code.INVALID, "the user needs no one-time codes")
        step, busy_ms, proven = row
        busy_ms = busy_after_try(busy_ms if proven == credential else 0, now)
        if busy_ms is None:
            raise Refuse(Code.LIMIT, "too many wrong one-time codes; wait an hour, or change the user's password")
        self._state.db.execute("UPDATE totp SET busy_ms = ?, credential = ? WHERE uid = ?", (busy_ms, credential, uid))
        return {"time_ms": now, "step": step}

    def use(self, uid: int, step: int) -> None:
        """A login by the code of this step; 0 if none was shown. Refused unless it is good for one."""
        row = self._state.db.execute("SELECT step FROM totp WHERE uid = ? AND sealed <> x''", (uid,)).fetchone()
        if row is None and not step:
            return
        if row is None or not step:
            raise Refuse(Code.INVALID, "one-time codes were turned on or off meanwhile; log in again")
        check_step(step, row[0], self._state.stamp_ms)
        self._state.db.execute("UPDATE totp SET step = ?, busy_ms = busy_ms - ? WHERE uid = ?",
                               (step, TRY_EVERY_MS, uid))


def busy_after_try(busy_ms: int, now_ms: int) -> int | None:
    """When all tries will be back once another is taken; None if none is left."""
    most = now_ms + MAX_TRIES * TRY_EVERY_MS
    if busy_ms > most + TRY_EVERY_MS:  # of clocks that were wrong then
        busy_ms = 0
    busy_ms = max(busy_ms, now_ms) + TRY_EVERY_MS
    return None if busy_ms > most else busy_ms


def check_step(step: int, last: int, now_ms: int) -> None:
    """Raises Refuse unless a code of this step may be used, after one of the step `last`."""
    # One more than a member takes: the median may have gone back a little since it asked for the time.
    if step > now_ms // STEP_MS + EARLY_LATE_STEPS + 1:
        raise Refuse(Code.INVALID, "the one-time code is from the future; compare the members' clocks")
    if step <= last:
        raise Refuse(Code.CONFLICT, "the one-time code was used already; wait for the next one")
