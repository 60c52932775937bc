"""Applies consecutive imports of new small files together; see fs/bulk_apply.py."""

from __future__ import annotations

from typing import Any

from raftmft.core.fs.namespace import FILE
from raftmft.core.fs.publish import INSERT_FILE
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Quota, charge
from raftmft.core.imports.commands import ImportEntry
from raftmft.core.imports.handlers import NEW, Imports, Plan, identity_of
from raftmft.core.imports.records import INSERT_RECORD
from raftmft.core.state import State


class ImportedFiles:
    """A Series of ImportEntry. It has the files of one tree, which has no retention policy."""

    def __init__(self, state: State, fs: FsDomain, imports: Imports) -> None:
        self._state, self._policies, self._imports = state, fs.namespace.gate.policies, imports
        self._tree = self._size_bytes = 0
        self._quota: Quota | None = None
        self._inodes: list[tuple[Any, ...]] = []
        self._records: list[tuple[Any, ...]] = []
        self._names: dict[tuple[int, bytes], tuple[int, bytes, int, int]] = {}

    def admit(self, entry: ImportEntry) -> Plan | None:
        """See Series."""
        if not entry.has_content or entry.placement is not None or entry.manifest.problem():
            return None
        if self._quota is None or entry.tree != self._tree:
            self.flush()
            if self._policies.get(entry.tree) is not None:
                return None
            self._tree, self._quota = entry.tree, self._imports.quota(entry.tree)
        plan = self._imports.plan(entry)
        if plan.result != NEW or plan.missing or (plan.parent, entry.path[-1]) in self._names:
            return None
        self._imports.check_idle(plan, entry.path[-1])
        self._quota.check(self._size_bytes + entry.size, len(self._names) + 1)
        return plan if self._imports.case_of(entry) is None else None

    def add(self, entry: ImportEntry, plan: Plan) -> dict[str, Any]:
        """See Series."""
        file, tree, name, identity = self._state.index, entry.tree, entry.path[-1], identity_of(entry)
        self._imports.audit(entry, plan, "file created")
        self._inodes.append((file, FILE, entry.mode, tree, max(tree, 0), entry.atime, entry.mtime, self._state.now_s,
                             entry.size, entry.manifest.depth, entry.manifest.ids, entry.digest, file))
        self._records.append((tree, b"/".join(entry.path), file, file, entry.stamp, identity))
        self._names[plan.parent, name] = (plan.parent, name, file, FILE)
        self._size_bytes += entry.size
        return {"result": NEW}

    def flush(self) -> None:
        """See Series."""
        if self._names:
            db = self._state.db
            db.executemany(INSERT_FILE, self._inodes)
            db.executemany("INSERT INTO dentries VALUES (?,?,?,?)", self._names.values())
            db.executemany(INSERT_RECORD, self._records)
            charge(self._state, self._tree, files=len(self._names), file_bytes=self._size_bytes)
        self._inodes, self._records, self._names, self._size_bytes, self._quota = [], [], {}, 0, None
