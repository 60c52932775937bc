"""Applies consecutive imports of new small files together; see fs/bulk_apply.py."""

from __future__ import annotations

from typing import Any

from raftmft.core.fs.admission import Batch, Space, Version
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.imports.commands import ImportEntry
from raftmft.core.imports.handlers import NEW, ImportEntryPlan, Imports, identity_of, version_of
from raftmft.core.imports.records import INSERT_RECORD
from raftmft.core.state import State


class ImportedFiles:
    """A Series of ImportEntry. It has the files of one tree, which retention does not watch."""

    def __init__(self, state: State, fs: FsDomain, imports: Imports) -> None:
        self._state = state
        self._imports = imports
        self._batch = Batch(state, fs.namespace)
        self._tree = 0
        self._records: list[tuple[Any, ...]] = []

    def admit(self, entry: ImportEntry) -> tuple[ImportEntryPlan, Version, Space] | None:
        """See Series."""
        if not entry.has_content or entry.placement is not None or entry.manifest.problem():
            return None
        if entry.tree != self._tree:
            self.flush()
            self._tree = entry.tree
        plan = self._imports.plan(entry)
        if plan.result != NEW or plan.missing or (plan.parent, entry.path[-1]) in self._batch.names:
            return None
        self._imports.check_idle(plan, entry.path[-1])
        version = version_of(entry, plan)
        space = self._batch.admit(version, self._imports.quota)
        return (plan, version, space) if space and self._imports.case_of(entry) is None else None

    def add(self, entry: ImportEntry, admitted: tuple[ImportEntryPlan, Version, Space]) -> dict[str, Any]:
        """See Series."""
        plan, version, space = admitted
        file = self._state.index
        tree = entry.tree
        identity = identity_of(entry)
        self._imports.audit(entry, plan, "file created")
        self._batch.add(plan.parent, version, space)
        self._records.append((tree, b"/".join(entry.path), file, file, entry.stamp, identity))
        return {"result": NEW}

    def flush(self) -> None:
        """See Series."""
        if self._records:
            self._batch.flush()
            self._state.db.executemany(INSERT_RECORD, self._records)
        self._records = []
        self._tree = 0
