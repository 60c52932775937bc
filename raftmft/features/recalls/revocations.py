"""Finds the files of a restored state that an administrator has removed or moved since (core/recalls)."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.audit.log import AuditWriter
from raftmft.core.names import path_text
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.node.config.impact import some_of
from raftmft.node.config.saved_state import Revocation, SavedState


def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    """Yields a manual step for each home and folder, because a revocation never deletes anything."""
    policies = Policies(old.state, old.settings)
    gate = RetentionGate(old.state, policies, AuditWriter(old.state))
    known = old.by_key("SELECT version, 1 FROM recalled")
    found: dict[int, set[str]] = {}
    for version, tree, path, ids in new.rows(
        "SELECT version, tree, path, ids FROM recalled CROSS JOIN kept USING (version)"
    ):
        if version in known:
            continue
        paths = [
            path_text(gate.path_of(file))
            for (file,) in policies.rows(
                "SELECT id FROM inodes WHERE uid = ? AND version = ? AND version > 0 AND nlink > 0", tree, version
            )
        ]
        if policies.rows(
            "SELECT 1 FROM kept WHERE version = ? AND +tree = ? AND +path = ? AND ids = ?", version, tree, path, ids
        ):
            paths.append(f"{path} (version {version})")
        for one in paths:
            found.setdefault(tree, set()).add(policies.path_of(tree) + one)
    for names in found.values():
        yield Revocation(
            "file", some_of(names), "removed or moved by an administrator", "run raftmft file remove or file move again"
        )
