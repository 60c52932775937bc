"""Users and folders that were removed and then restored from a backup. Requires feature level 9.

A uid is never reused, so a restored user or folder gets a new tree. Its *origin* is the ID that its tree had when it
was first created. Two trees of the same name, in a snapshot and in the cluster, belong to the same account exactly if
their origins are equal. The name alone does not show this, because anyone who may add users can take a free name.

A restore has three stages, so that it can be repeated after a failure at any point:

1. EMPTY: the tree exists, and nobody has access to it. A user is disabled and has no credentials.
2. CONFIGURED: the settings are back, but some files could not be restored.
3. COMPLETE: the settings and all files are back.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import FULL_BACKUPS, Handlers
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import FOLDER, USER, Change
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.identity.commands import TreeRecreate, TreeRestored
from raftmft.core.identity.config_changes import ConfigChanges
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

EMPTY, CONFIGURED, COMPLETE = range(3)
_TREES = {USER: "SELECT uid FROM users WHERE name = ?", FOLDER: "SELECT id FROM folders WHERE name = ?"}


class Lineage(NamedTuple):
    """The tree of a user or folder. `snapshot` is the one that it was restored from, or "" if it never was."""

    tree: int
    origin: int
    snapshot: str = ""
    stage: int = COMPLETE


def lineage_of(catalog: Catalog, kind: str, name: str) -> Lineage | None:
    """Returns the lineage of a user or folder, or None if it does not exist. Needs feature level 4."""
    for (tree,) in catalog.rows(_TREES[kind], name):
        rows = catalog.level >= FULL_BACKUPS and catalog.rows(
            "SELECT tree, origin, snapshot, stage FROM restored_trees WHERE tree = ?", tree
        )
        return Lineage(*rows[0]) if rows else Lineage(tree, tree)
    return None


def not_removed(name: str, current: str) -> str:
    """Returns the error for the restore of a user who exists under another name."""
    return f"the user {clipped(name, 64)} exists as {current}; restore its files with raftmft file restore /{current}"


class RestoredTrees:
    """Applies TreeRecreate and TreeRestored."""

    def __init__(self, state: State, catalog: Catalog, config_changes: ConfigChanges, audit: AuditWriter) -> None:
        self._state = state
        self._catalog = catalog
        self._config_changes = config_changes
        self._audit = audit
        self.handlers: Handlers = {TreeRecreate: self._recreate, TreeRestored: self._restored}

    def _recreate(self, command: TreeRecreate) -> dict[str, Any]:
        db = self._state.db
        kind = _checked(command.kind)
        name = command.name
        names = AccountNames(self._state, self._catalog)
        if kind == USER and (current := names.name_of(command.origin)) not in (None, name):
            raise Refuse(Code.CONFLICT, not_removed(name, str(current)))
        self._config_changes.apply(
            [Change("add", kind, name, {"enabled": False} if kind == USER else {})], command.actor
        )
        (tree,) = db.execute(_TREES[kind], (name,)).fetchone()
        # A removed tree has a policy as long as it has trash, whose erasure needs the origin.
        db.execute(
            "DELETE FROM restored_trees WHERE tree NOT IN (SELECT uid FROM users WHERE uid = tree UNION ALL "
            "SELECT id FROM folders WHERE id = tree UNION ALL SELECT tree FROM policies)"
        )
        db.execute(
            "INSERT INTO restored_trees VALUES (?,?,?,?)", (tree, command.origin, clipped(command.snapshot), EMPTY)
        )
        if kind == USER:
            names.restored(name, command.origin)
        self._record(command, "started")
        return {"tree": tree}

    def _restored(self, command: TreeRestored) -> dict[str, Any]:
        lineage = lineage_of(self._catalog, _checked(command.kind), command.name)
        if lineage is None or lineage.tree != command.tree or not lineage.snapshot:
            raise Refuse(
                Code.CONFLICT,
                f"the {command.kind} {clipped(command.name, 64)} was removed during the restore; run the command again",
            )
        stage = max(lineage.stage, COMPLETE if command.is_complete else CONFIGURED)
        self._state.db.execute(
            "UPDATE restored_trees SET snapshot = ?, stage = ? WHERE tree = ?",
            (clipped(command.snapshot), stage, command.tree),
        )
        self._record(command, "finished" if command.is_complete else "finished, but some files are missing")
        return {}

    def _record(self, command: TreeRecreate | TreeRestored, what: str) -> None:
        self._audit.admin(
            f"{command.kind} restore {command.name} from backup {clipped(command.backup)}, snapshot "
            f"{clipped(command.snapshot)}: {what}",
            actor=command.actor,
        )


def _checked(kind: str) -> str:
    if kind not in _TREES:
        raise Refuse(Code.INVALID, "only a user or a folder can be restored")
    return kind
