"""The two-person rule: protection is lifted or shortened only when two *keepers* ask for the same.

Two names prove nothing, since an administrator can make tokens and accounts, and reset those of others. So keepers are
named before anything is protected, each is bound to the credential that it had then (its *proof*), and while anything
is protected the list itself changes only by two of them.
"""

from __future__ import annotations

import hashlib
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import KeepersSet, RequestCancel
from raftmft.core.retention.enforcement.gate import Protected
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_KEEPERS = 16
REQUEST_LIMIT_MS = 7 * 86_400_000
TOKEN = "token:"


class Keepers:
    """Who they are, and what one of them has asked for."""

    def __init__(self, state: State, policies: Policies, audit: AuditWriter) -> None:
        self._state, self._policies, self._audit, self._rows = state, policies, audit, policies.rows

    def all(self) -> dict[str, bool]:
        """Name -> whether it counts now."""
        return {name: proof == self._proof(name) for name, proof in self._rows("SELECT * FROM keepers ORDER BY name")}

    def requests(self) -> list[tuple[int, str, str, int]]:
        """(id, what, keeper, time in ms) of those that wait for a second keeper."""
        return self._rows("SELECT id, what, keeper, time_ms FROM keeper_requests, retention WHERE until_ms > clock_ms "
                          "ORDER BY id")

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: KeepersSet) -> dict[str, Any]:
        """Ends all requests of the former keepers."""
        names = sorted(set(command.names))
        if not 2 <= len(names) <= MAX_KEEPERS:
            raise Refuse(Code.INVALID, f"name 2 to {MAX_KEEPERS} keepers; with three or more, one may be lost")
        proofs, people = {name: self._proof(name) for name in names}, dict[str, str]()
        for name, proof in proofs.items():
            if not proof:
                raise Refuse(Code.NOT_FOUND, f"{clipped(name, 80)} cannot be a keeper: give an enabled account that "
                                             "has signed in, or token:NAME, of the role admin; see raftmft admin list")
            if (other := people.setdefault(self._person(name), name)) != name:
                raise Refuse(Code.CONFLICT, f"{other} and {name} are one person, since who makes a token knows it; "
                                            "have each keeper make their own")
        what = f"retention keepers {' '.join(names)}"
        if not self._rows("SELECT 1 FROM policies WHERE holds OR write_once_s LIMIT 1"):
            self._audit.admin(what, actor=command.actor)
        elif not self.agree("keepers", what, command.actor, "".join(proofs.values())):
            return {"done": False}
        self._rows("DELETE FROM keeper_requests")
        self._rows("DELETE FROM keepers")
        self._state.db.executemany("INSERT INTO keepers VALUES (?,?)", proofs.items())
        return {"done": True}

    def cancel(self, command: RequestCancel) -> dict[str, Any]:
        """Any administrator may: it only leaves things protected."""
        for subject, what in self._rows("SELECT subject, what FROM keeper_requests WHERE id = ?", command.request):
            self.forget(subject)
            self._audit.admin(f"cancelled: {what}", actor=command.actor)
            return {}
        raise Refuse(Code.NOT_FOUND, f"there is no request {command.request}; see raftmft retention requests")

    def require(self) -> None:
        """Raises Refuse unless there are two who could lift what is about to be protected."""
        if sum(self.all().values()) < 2:
            raise Refuse(Code.CONFLICT, "only two keepers could ever lift this, and there are fewer: first run raftmft "
                                        "retention keepers NAME NAME")

    def agree(self, subject: str, what: str, actor: str, proofs: str = "") -> bool:
        """True if another keeper has asked for just this; else it is now the one request about its subject. Either is
        recorded. Raises Protected if the actor is no keeper.
        """
        keepers, name, now = self.all(), _name_of(actor), self._policies.clock_ms()
        if not keepers.get(name):
            raise Protected(Code.PERMISSION, f"{what}: this takes two keepers, and {clipped(actor)} is none; see "
                                             "raftmft retention keepers")
        asked = self._rows("SELECT keeper FROM keeper_requests WHERE subject = ? AND what = ? AND proofs = ? AND "
                           "keeper <> ? AND until_ms > ?", subject, what, proofs, name, now)
        self.forget(subject)
        if asked and keepers.get(asked[0][0]):
            self._audit.admin(f"{what}, as {asked[0][0]} requested", actor=actor)
            return True
        self._rows("INSERT INTO keeper_requests VALUES (?,?,?,?,?,?,?)",
                   self._state.index, subject, what, proofs, name, self._state.now_ms, now + REQUEST_LIMIT_MS)
        self._audit.admin(f"requested: {what}", actor=actor)
        return False

    def forget(self, subject: str) -> None:
        """Drops the request about a subject."""
        self._rows("DELETE FROM keeper_requests WHERE subject = ?", subject)

    def _proof(self, name: str) -> str:
        query = ("SELECT token_hash FROM admin_tokens WHERE" if name.startswith(TOKEN)
                 else "SELECT password_hash || subject FROM admins WHERE enabled AND")
        rows = self._rows(f"{query} name = ? AND role = 'admin'", name.removeprefix(TOKEN))
        return hashlib.sha256(rows[0][0].encode()).hexdigest() if rows and rows[0][0] else ""

    def _person(self, name: str) -> str:
        """Who stands behind a token, as far as its makers have names."""
        seen = []
        while name.startswith(TOKEN) and name not in seen:
            seen.append(name)
            for maker, in self._rows("SELECT added_by FROM admin_tokens WHERE name = ?", name.removeprefix(TOKEN)):
                name = _name_of(maker) or name
        return min(seen[seen.index(name):]) if name in seen else name


def _name_of(actor: str) -> str:
    """As a keeper; "" for who comes by a host's socket or token, which all who can log in there share."""
    for prefix, called in (("admin:", ""), ("admin token ", TOKEN)):
        if actor.startswith(prefix):
            return called + actor.removeprefix(prefix)
    return ""
