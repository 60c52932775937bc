"""Recovery codes, each of which replaces a one-time code once. They exist from feature level 13.

A code has 120 random bits, so its SHA-256 hash, which is all that is stored, cannot be reversed. The member that
receives a code spends an attempt on it (totp.py), and looks up its *number*. The login carries that number, negated, in
place of a time step, and `apply` deletes the row. A second login with the same code therefore finds no row.
A number is derived from the Raft index, so a code that replaces another never has the same one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4
from raftmft.core.identity.credentials.commands import RecoveryCodesDelete
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

CODES_PER_USER = 10


class RecoveryCodes:
    """The unused recovery codes of all users."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit

    @property
    def is_available(self) -> bool:
        """Whether the cluster's feature level has recovery codes."""
        return self._settings.level >= RELEASE_0_4

    def count(self, uid: int) -> int:
        """Returns how many codes the user has left."""
        if not self.is_available:
            return 0
        return int(self._state.db.execute("SELECT count(*) FROM recovery_codes WHERE uid = ?", (uid,)).fetchone()[0])

    def number_of(self, user: str, code_hash: str) -> int:
        """Returns the number of the user's code with this hash, or 0. Requires `is_available`."""
        row = self._state.db.execute(
            "SELECT number FROM recovery_codes JOIN users USING (uid) WHERE name = ? AND hash = ?", (user, code_hash)
        ).fetchone()
        return 0 if row is None else int(row[0])

    # --- apply ---------------------------------------------------------------------------------------------------
    def delete_of_user(self, command: RecoveryCodesDelete) -> dict[str, Any]:
        """Deletes the codes of a user after a restore, which brings back those that were used since the backup."""
        row = self._state.db.execute("SELECT uid FROM users WHERE name = ?", (command.name,)).fetchone()
        if row is None:
            raise Refuse(Code.NO_USER, f"there is no user {clipped(command.name, 64)}")
        self.delete(row[0])
        self._audit.admin(f"user totp recovery codes deleted {command.name}", actor=command.actor)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def replace(self, uid: int, hashes: Sequence[str]) -> None:
        """Stores a new set of codes in place of the user's present ones."""
        is_well_formed = all(re.fullmatch("[0-9a-f]{64}", one) for one in hashes)
        if not is_well_formed or not len(hashes) == len(set(hashes)) == CODES_PER_USER:
            raise Refuse(Code.INVALID, f"recovery codes must be {CODES_PER_USER} different SHA-256 hashes")
        self.delete(uid)
        rows = [(uid, number, one) for number, one in enumerate(hashes, self._state.index * CODES_PER_USER)]
        self._state.db.executemany("INSERT INTO recovery_codes VALUES (?,?,?)", rows)

    def use(self, uid: int, number: int) -> None:
        """Deletes a code and audits its use. Raises Refuse if it no longer exists."""
        db = self._state.db
        if not db.execute("DELETE FROM recovery_codes WHERE uid = ? AND number = ?", (uid, number)).rowcount:
            raise Refuse(Code.CONFLICT, "the recovery code was used or replaced meanwhile")
        (user,) = db.execute("SELECT name FROM users WHERE uid = ?", (uid,)).fetchone()
        self._audit.admin(f"user totp recovery code used {user}: {self.count(uid)} left", actor=user)

    def delete(self, uid: int) -> int:
        """Deletes all codes of a user, and returns how many there were."""
        if not self.is_available:
            return 0
        return self._state.db.execute("DELETE FROM recovery_codes WHERE uid = ?", (uid,)).rowcount
