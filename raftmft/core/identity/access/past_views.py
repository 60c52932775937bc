"""Reconstructs the view that a user had at an earlier Raft index, for retention/user_trash.py.

From feature level 16, the groups of a user, and the grants of a user or group, are recorded before each change. The
state at an index is therefore the first record after it or, if there is none, the current state.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import RELEASE_0_7
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.access.profiles import Profiles, rules_of
from raftmft.core.identity.access.views import View

_KEEP_GROUPS = """INSERT OR IGNORE INTO past_groups
    SELECT uid, ?, (SELECT json_group_array(of_group) FROM memberships WHERE user = name) FROM users WHERE name IN """
_NEXT_CHANGE = """SELECT until FROM past_groups WHERE until > ?1
    UNION ALL SELECT until FROM past_grants WHERE until > ?1 ORDER BY 1 LIMIT 1"""


class PastViews:
    """Records and reads former groups and grants. A user's are stored under the uid, which a rename keeps."""

    def __init__(self, profiles: Profiles) -> None:
        self._profiles = profiles
        self._catalog = profiles.catalog

    def keep_groups(self, kind: str, name: str, index: int) -> None:
        """Records the groups of a user, or of each member of a group, before they change."""
        users = "(?)" if kind == USER else "(SELECT user FROM memberships WHERE of_group = ?)"
        self._rows(_KEEP_GROUPS + users, index, name)

    def keep_grants(self, kind: str, name: str, index: int) -> None:
        """Records the grants of a user or group before they change."""
        grants = json.dumps(self._profiles.grant_rows(kind, name))
        self._rows("INSERT OR IGNORE INTO past_grants VALUES (?,?,?)", self._holder(kind, name), index, grants)

    def next_change(self, index: int) -> int | None:
        """Returns the first later index at which any view may have changed, or None."""
        return next((until for (until,) in self._rows(_NEXT_CHANGE, index)), None)

    def view_at(self, user: str, index: int) -> View:
        """Returns the view that a user had at an index, without private storage."""
        view = self._profiles.of(user).view
        changed_groups = self._first("SELECT groups FROM past_groups WHERE uid = ?", view.uid, index)
        groups = self._profiles.groups_of(user) if changed_groups is None else sorted(changed_groups)

        def grant_rows(kind: str, name: str) -> Any:
            rows = self._first("SELECT grants FROM past_grants WHERE holder = ?", self._holder(kind, name), index)
            return self._profiles.grant_rows(kind, name) if rows is None else rows

        return View(view.uid, view.home, rules_of(user, groups, grant_rows))

    def _holder(self, kind: str, name: str) -> int | str:
        return self._catalog.rows("SELECT uid FROM users WHERE name = ?", name)[0][0] if kind == USER else name

    def _first(self, query: str, holder: int | str, index: int) -> Any:
        rows = self._rows(f"{query} AND until > ? ORDER BY until LIMIT 1", holder, index)
        return json.loads(rows[0][0]) if rows else None

    def _rows(self, query: str, *values: Any) -> list[Any]:
        return self._catalog.rows(query, *values) if self._catalog.level >= RELEASE_0_7 else []
