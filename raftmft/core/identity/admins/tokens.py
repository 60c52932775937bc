"""Replicated tokens for the admin API, each with a role. Only the hash of a token is stored.

A token's secret has 256 random bits, so reversing a plain SHA-256 of it is as hard as guessing the token.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import SHARING, Handlers
from raftmft.core.identity.admins.commands import AdminTokenAdd, AdminTokenRemove
from raftmft.core.names import user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

MANAGER = "manager"
ADMIN_ROLES = (MANAGER, "viewer", "operator", "admin")
MAX_ADMIN_TOKENS = 1000
_HEX = frozenset("0123456789abcdef")


@immutable
class AdminTokenRow:
    """A valid token, without its secret."""

    name: str
    role: str
    added_ms: int
    added_by: str


Rows = list[AdminTokenRow]


def check_role(role: str, level: int) -> None:
    """Raises Refuse(INVALID) unless the role exists at this feature level."""
    known = ADMIN_ROLES if level >= SHARING else ADMIN_ROLES[1:]
    if role not in known:
        raise Refuse(Code.INVALID, f"a role is one of {', '.join(known)}")


class AdminTokens:
    """The replicated admin tokens. The local token in each node's data directory is not among them."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {AdminTokenAdd: self.add, AdminTokenRemove: self.remove}

    def list(self) -> Rows:
        """Returns all tokens, ordered by name."""
        return [
            AdminTokenRow(*row)
            for row in self._state.db.execute("SELECT name, role, added_ms, added_by FROM admin_tokens ORDER BY name")
        ]

    def find(self, token_hash: str) -> AdminTokenRow | None:
        """Returns the token whose secret has this hex SHA-256, or None."""
        row = self._state.db.execute(
            "SELECT name, role, added_ms, added_by FROM admin_tokens WHERE token_hash = ?", (token_hash,)
        ).fetchone()
        return None if row is None else AdminTokenRow(*row)

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, command: AdminTokenAdd) -> dict[str, Any]:
        """Creates a token."""
        name = command.name
        db = self._state.db
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, "an admin token's name follows the rules of user names")
        check_role(command.role, self._settings.level)
        if len(command.token_hash) != 64 or not _HEX.issuperset(command.token_hash):
            raise Refuse(Code.INVALID, "a token's hash has 64 hex digits")
        if db.execute(
            "SELECT 1 FROM admin_tokens WHERE name = ? OR token_hash = ?", (name, command.token_hash)
        ).fetchone():
            raise Refuse(Code.EXISTS, f"the admin token {name} exists already; revoke it first or choose another name")
        if db.execute("SELECT count(*) FROM admin_tokens").fetchone()[0] >= MAX_ADMIN_TOKENS:
            raise Refuse(Code.LIMIT, f"there are {MAX_ADMIN_TOKENS} admin tokens already; revoke some")
        db.execute(
            "INSERT INTO admin_tokens VALUES (?,?,?,?,?)",
            (name, command.token_hash, command.role, self._state.now_ms, clipped(command.actor)),
        )
        self._audit.admin(f"admin-token create {name} {command.role}", actor=command.actor)
        return {}

    def remove(self, command: AdminTokenRemove) -> dict[str, Any]:
        """Revokes a token, effective with this entry."""
        done = self._state.db.execute("DELETE FROM admin_tokens WHERE name = ?", (command.name,))
        if not done.rowcount:
            raise Refuse(
                Code.NOT_FOUND, f"there is no admin token {clipped(command.name, 64)}; see raftmft admin-token list"
            )
        self._audit.admin(f"admin-token revoke {command.name}", actor=command.actor)
        return {}
