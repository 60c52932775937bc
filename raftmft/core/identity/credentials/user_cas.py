"""The trusted authorities for OpenSSH user certificates, and their revoked certificates.

Revocations are kept when their authority is removed, so adding the same key again does not make those certificates
valid.
"""

from __future__ import annotations

import re
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.identity.credentials.commands import UserCaAdd, UserCaRemove, UserCaRevoke
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.names import user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

MAX_AUTHORITIES = 100
MAX_REVOCATIONS = 10_000
MAX_REVOKED_CHARS = 256
_REVOKED = re.compile(r"serial [1-9][0-9]{0,19}|key SHA256:[A-Za-z0-9+/]{43}|id [^\n]+", re.ASCII)


@immutable
class UserCaRow:
    """A certificate authority. Each item of `revoked` has the format of `UserCaRevoke.what`."""

    name: str
    fingerprint: str
    line: str
    added_ms: int
    added_by: str
    revoked: tuple[str, ...]


Rows = list[UserCaRow]
Names = list[str]


class UserCas:
    """The user certificate authorities and their handlers."""

    def __init__(self, state: State, audit: AuditWriter) -> None:
        self._state = state
        self._audit = audit
        self.handlers: Handlers = {UserCaAdd: self.add, UserCaRemove: self.remove, UserCaRevoke: self.revoke}

    def list(self) -> Rows:
        """Returns all authorities with their revocations, ordered by name."""
        db = self._state.db
        rows = db.execute("SELECT name, fingerprint, line, added_ms, added_by FROM user_cas ORDER BY name").fetchall()
        revoked: dict[str, Names] = {}
        for authority, what in db.execute("SELECT authority, what FROM revoked_proofs ORDER BY authority, what"):
            revoked.setdefault(authority, []).append(what)
        return [
            UserCaRow(name, fingerprint, line, added_ms, added_by, tuple(revoked.get(fingerprint, ())))
            for name, fingerprint, line, added_ms, added_by in rows
        ]

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: UserCaAdd) -> dict[str, Any]:
        """Adds an authority."""
        db = self._state.db
        name = command.name
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, "an authority's name follows the rules of user names")
        line, fingerprint = parse_key(command.key)
        known = db.execute(
            "SELECT name FROM user_cas WHERE name = ? OR fingerprint = ?", (name, fingerprint)
        ).fetchone()
        if known is not None:
            raise Refuse(Code.EXISTS, f"there is an authority of this name or key already: {known[0]}")
        if db.execute("SELECT count(*) FROM user_cas").fetchone()[0] >= MAX_AUTHORITIES:
            raise Refuse(Code.LIMIT, f"there are {MAX_AUTHORITIES} authorities already; remove one first")
        db.execute(
            "INSERT INTO user_cas VALUES (?,?,?,?,?)",
            (fingerprint, name, line, self._state.now_ms, clipped(command.actor)),
        )
        self._audit.admin(f"user-ca add {name} {fingerprint}", actor=command.actor)
        return {"fingerprint": fingerprint}

    def remove(self, command: UserCaRemove) -> dict[str, Any]:
        """Removes an authority, so that its certificates are refused at login. Existing sessions continue."""
        fingerprint = self._known(command.name)
        self._state.db.execute("DELETE FROM user_cas WHERE fingerprint = ?", (fingerprint,))
        self._audit.admin(f"user-ca remove {command.name} {fingerprint}", actor=command.actor)
        return {"fingerprint": fingerprint}

    def revoke(self, command: UserCaRevoke) -> dict[str, Any]:
        """Revokes certificates of one authority, or lifts a revocation."""
        db = self._state.db
        what = command.what
        fingerprint = self._known(command.name)
        if len(what) > MAX_REVOKED_CHARS or not _REVOKED.fullmatch(what):
            raise Refuse(
                Code.INVALID,
                "revoke a serial number from 1 on, a key's fingerprint (SHA256:...), or a key "
                f"id of at most {MAX_REVOKED_CHARS - 3} characters",
            )
        row = (fingerprint, what)
        is_revoked = db.execute("SELECT 1 FROM revoked_proofs WHERE authority = ? AND what = ?", row).fetchone()
        if command.lift:
            if not is_revoked:
                raise Refuse(Code.NOT_FOUND, f"{clipped(what)} is not revoked; see raftmft user-ca list")
            db.execute("DELETE FROM revoked_proofs WHERE authority = ? AND what = ?", row)
        elif is_revoked:
            raise Refuse(Code.EXISTS, f"{clipped(what)} is revoked already")
        else:
            if db.execute("SELECT count(*) FROM revoked_proofs").fetchone()[0] >= MAX_REVOCATIONS:
                raise Refuse(Code.LIMIT, f"there are {MAX_REVOCATIONS} revocations already; take a new authority")
            db.execute("INSERT INTO revoked_proofs VALUES (?,?)", row)
        self._audit.admin(
            f"user-ca {'unrevoke' if command.lift else 'revoke'} {command.name} {clipped(what)}", actor=command.actor
        )
        return {}

    def _known(self, name: str) -> str:
        row = self._state.db.execute("SELECT fingerprint FROM user_cas WHERE name = ?", (name,)).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"there is no authority {clipped(name, 64)}; see raftmft user-ca list")
        return str(row[0])
