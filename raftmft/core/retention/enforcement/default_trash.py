"""Gives homes and folders the default trash of the cluster and of groups. Requires feature level 14.

A tree's default is the longest period of the cluster and, for a home, of the user's groups. The cluster's built-in
period applies only where no administrator has set one. The default is copied into the tree's policy, so that a change
of a file reads nothing else. A new tree, or a user whose groups change, is updated in the same log entry. A changed
default begins a pass over all trees, which the leader continues in bounded steps.

A shorter default purges nothing: the trash that exists keeps its period (`TreePolicy.former_trash_s`).
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import RELEASE_0_5, Handler, Handlers
from raftmft.core.identity.access.fields import FOLDER, GROUP, TRASH, USER
from raftmft.core.identity.commands import UserAdd
from raftmft.core.names import is_temporary_user
from raftmft.core.options import TRASH_KEY, TRASH_LIMIT_KEY
from raftmft.core.retention.commands import DefaultTrashStep
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.policies import RESTORABLE_MS, TreePolicy
from raftmft.core.wiring import Context

TREES_AT_ONCE = 200
_BEFORE_ALL = -(1 << 62)
_AFTER_ALL = 1 << 62
_POSITION = "default_trash_after"
"""The setting with the last tree that the pass has updated, or 0 if no pass is in progress."""
_BEGUN_AT = "default_trash_index"
_TREE = {USER: "SELECT uid FROM users WHERE name = ?", FOLDER: "SELECT id FROM folders WHERE name = ?"}
_NEXT_TREES = "SELECT id FROM folders WHERE id > ?1 UNION ALL SELECT uid FROM users WHERE uid > ?1 ORDER BY 1 LIMIT ?2"
_OF_GROUPS = f"""SELECT max(json_extract(fields, '$.{TRASH}')) FROM users u CROSS JOIN memberships ON user = u.name
    CROSS JOIN terms t ON kind = '{GROUP}' AND t.name = of_group WHERE uid = ?"""


class DefaultTrash:
    """Keeps `TreePolicy.default_trash_s` up to date, and applies DefaultTrashStep."""

    def __init__(self, context: Context, gate: RetentionGate) -> None:
        self._state, self._settings, self._options, _ = context
        self._policies = gate.policies
        self._history = gate.history
        self.handlers: Handlers = {DefaultTrashStep: lambda _: self._step()}
        self._options.observers[TRASH_KEY] = self._options.observers[TRASH_LIMIT_KEY] = self.begin_pass

    @property
    def is_pending(self) -> bool:
        """Whether a changed default has yet to reach some trees."""
        return bool(self._settings.get(_POSITION, 0))

    def begin_pass(self) -> dict[str, Any]:
        """Begins to update all trees. Only the first call in a log entry performs a step."""
        self._settings.put(_POSITION, _BEFORE_ALL)
        if self._settings.get(_BEGUN_AT, 0) != self._state.index:
            self._settings.put(_BEGUN_AT, self._state.index)
            self._step()
        return {}

    def upgrade(self) -> None:
        """Begins to give all trees the built-in default of feature level 16."""
        self._settings.put(_POSITION, _BEFORE_ALL)
        self._step()

    def update(self, kind: str, name: str) -> None:
        """Updates the tree of one user or folder."""
        if self._policies.is_level_16 or (self._settings.level >= RELEASE_0_5 and self._settings.get(_BEGUN_AT, 0)):
            self._update(self._policies.rows(_TREE[kind], name)[0][0])

    def with_update(self, add_user: Handler) -> Handler:
        """Wraps the handler of UserAdd."""

        def handler(command: UserAdd) -> dict[str, Any]:
            value = add_user(command)
            self.update(USER, command.name)
            return value

        return handler

    def _step(self) -> dict[str, Any]:
        if after := self._settings.get(_POSITION, 0):
            trees = self._policies.rows(_NEXT_TREES, after, TREES_AT_ONCE)
            for (tree,) in trees:
                self._update(tree)
            self._settings.put(_POSITION, trees[-1][0] if len(trees) == TREES_AT_ONCE else 0)
        return {}

    def _update(self, tree: int) -> None:
        policies = self._policies
        if policies.is_level_16 and is_temporary_user(policies.path_of(tree).removeprefix("/")):
            return  # the test data of a benchmark would displace real trash
        period_s = policies.rows(_OF_GROUPS, tree)[0][0] or 0
        if not period_s or self._options.is_set(TRASH_KEY):
            period_s = max(period_s, self._options.get(TRASH_KEY))
        old = policies.get(tree)
        max_bytes = self._options.get(TRASH_LIMIT_KEY) if period_s else 0
        if (period_s, max_bytes) == ((old.default_trash_s, old.default_max_bytes) if old else (0, 0)):
            return
        now_ms = policies.clock_ms()
        old = old or TreePolicy(tree, policies.path_of(tree), now_ms - self._state.stamp_ms, scanned=None)
        new = old._replace(default_trash_s=period_s, default_max_bytes=max_bytes)
        if new.trash_ms < old.trash_ms and new.scanned is None:
            new = new._replace(scanned=_AFTER_ALL)  # The leader checks a changed policy first. No file needs an update.
        if new.trash_ms < old.trash_ms and old.kept_files:
            # The trash period of a file that a new policy has expired begins up to RESTORABLE_MS later.
            new = new._replace(
                former_trash_s=max(old.default_trash_s, old.former_s_at(now_ms)),
                former_until_ms=now_ms + (RESTORABLE_MS if old.expire_s else 0),
                former_ends_ms=None,
            )
        policies.put(new)
        self._history.policy_changed(new)
