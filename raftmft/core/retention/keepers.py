"""The two-person rule: protection is released or shortened only when two *keepers* request the same change.

Two different names alone prove nothing, because an administrator can create tokens and accounts, and can reset those of
others. Keepers are therefore named before anything is protected, and each is bound to the credential that it had at
that time (its *proof*). While anything is protected, changing the list of keepers also requires two keepers.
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
    """Stores the keepers and their open requests."""

    def __init__(self, state: State, policies: Policies, audit: AuditWriter) -> None:
        self._state = state
        self._policies = policies
        self._audit = audit
        self._rows = policies.rows

    def all(self) -> dict[str, bool]:
        """Returns each keeper's name and whether it is still valid, meaning that its credential is unchanged."""
        return {name: proof == self._proof(name) for name, proof in self._rows("SELECT * FROM keepers ORDER BY name")}

    def requests(self) -> list[tuple[int, str, str, int]]:
        """Returns (ID, description, keeper, time in ms) for each request that is waiting for a second keeper."""
        return self._rows(
            "SELECT id, what, keeper, time_ms FROM keeper_requests, retention WHERE until_ms > clock_ms ORDER BY id"
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: KeepersSet) -> dict[str, Any]:
        """Replaces the list of keepers, which cancels all open requests."""
        names = sorted(set(command.names))
        if not 2 <= len(names) <= MAX_KEEPERS:
            raise Refuse(Code.INVALID, f"name 2 to {MAX_KEEPERS} keepers; with three or more, one may be lost")
        proofs = {name: self._proof(name) for name in names}
        people = dict[str, str]()
        for name, proof in proofs.items():
            if not proof:
                raise Refuse(
                    Code.NOT_FOUND,
                    f"{clipped(name, 80)} cannot be a keeper: give an enabled account that "
                    "has signed in, or token:NAME, of the role admin; see raftmft admin list",
                )
            if (other := people.setdefault(self._person(name), name)) != name:
                raise Refuse(
                    Code.CONFLICT,
                    f"{other} and {name} are one person, since who makes a token knows it; "
                    "have each keeper make their own",
                )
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
        """Cancels a request. Any administrator may do this, because it never reduces protection."""
        for subject, what in self._rows("SELECT subject, what FROM keeper_requests WHERE id = ?", command.request):
            self.forget(subject)
            self._audit.admin(f"cancelled: {what}", actor=command.actor)
            return {}
        raise Refuse(Code.NOT_FOUND, f"there is no request {command.request}; see raftmft retention requests")

    def require(self) -> None:
        """Raises Refuse unless there are at least two valid keepers, who could later release a new protection."""
        if sum(self.all().values()) < 2:
            raise Refuse(
                Code.CONFLICT,
                "only two keepers could ever lift this, and there are fewer: first run raftmft "
                "retention keepers NAME NAME",
            )

    def agree(self, subject: str, what: str, actor: str, proofs: str = "") -> bool:
        """Returns True if another keeper has already requested exactly this change.

        Otherwise it stores the request, replacing any other about the same subject, and returns False. Both cases are
        audited. Raises Protected if the actor is not a valid keeper.
        """
        keepers = self.all()
        name = name_of(actor)
        now = self._policies.clock_ms()
        if not keepers.get(name):
            raise Protected(
                Code.PERMISSION,
                f"{what}: this takes two keepers, and {clipped(actor)} is none; see raftmft retention keepers",
            )
        asked = self._rows(
            "SELECT keeper FROM keeper_requests WHERE subject = ? AND what = ? AND proofs = ? AND "
            "keeper <> ? AND until_ms > ?",
            subject,
            what,
            proofs,
            name,
            now,
        )
        self.forget(subject)
        if asked and keepers.get(asked[0][0]):
            self._audit.admin(f"{what}, as {asked[0][0]} requested", actor=actor)
            return True
        self._rows(
            "INSERT INTO keeper_requests VALUES (?,?,?,?,?,?,?)",
            self._state.index,
            subject,
            what,
            proofs,
            name,
            self._state.now_ms,
            now + REQUEST_LIMIT_MS,
        )
        self._audit.admin(f"requested: {what}", actor=actor)
        return False

    def forget(self, subject: str) -> None:
        """Deletes the open request about a subject, if there is one."""
        self._rows("DELETE FROM keeper_requests WHERE subject = ?", subject)

    def _proof(self, name: str) -> str:
        query = (
            "SELECT token_hash FROM admin_tokens WHERE"
            if name.startswith(TOKEN)
            else "SELECT password_hash || subject FROM admins WHERE enabled AND"
        )
        rows = self._rows(f"{query} name = ? AND role = 'admin'", name.removeprefix(TOKEN))
        return hashlib.sha256(rows[0][0].encode()).hexdigest() if rows and rows[0][0] else ""

    def _person(self, name: str) -> str:
        """Returns the identity behind a keeper, by following each token to the account or token that created it."""
        seen = []
        while name.startswith(TOKEN) and name not in seen:
            seen.append(name)
            for (maker,) in self._rows("SELECT added_by FROM admin_tokens WHERE name = ?", name.removeprefix(TOKEN)):
                name = name_of(maker) or name
        return min(seen[seen.index(name) :]) if name in seen else name


def name_of(actor: str) -> str:
    """Returns the keeper name of an actor. Returns "" for a host's local socket or token, because everyone with access
    to that host shares them.
    """
    for prefix, called in (("admin:", ""), ("admin token ", TOKEN)):
        if actor.startswith(prefix):
            return called + actor.removeprefix(prefix)
    return ""
