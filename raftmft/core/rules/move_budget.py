"""Limits the work of moving a directory to another mount, access rule or selection. Requires feature level 7.

In a single log entry, every name below the directory is matched against the user's name patterns and against each rule
that applies at the target, and may be kept in the trash. This work is estimated first, and a move that would stall the
members is refused. The estimates are fixed numbers of nanoseconds for a typical server, so they are the same on every
member.
"""

from __future__ import annotations

from raftmft.core.command import SAFE_TRASH, Handlers, TypedHandlers
from raftmft.core.fs.commands import Rename
from raftmft.core.fs.moves import MAX_MOVED, Moves
from raftmft.core.fs.namespace import DIRECTORY, Namespace, Resolved
from raftmft.core.identity.access.patterns import compiled
from raftmft.core.identity.access.permissions import Principal, writer
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.rules.registry import RuleRegistry, StoredRule
from raftmft.core.rules.selection import SCOPED, FileSelection, selection_of
from raftmft.core.rules.store import is_batched
from raftmft.core.rules.triggers import INSPECT, UPLOAD, Triggers
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import InspectedValue

MAX_WORK_NS = 450_000_000
"""A move is refused if its estimated work would pause the members for about half a second or longer."""
RULE_NS = 15_000
"""The cost per file of applying one rule, excluding its name patterns."""
KEEP_NS = 30_000
"""The cost per file of keeping it in the trash."""

# Both operations cost an additional PATH_BYTE_NS for each byte by which a path exceeds ORDINARY_PATH_BYTES.
ORDINARY_PATH_BYTES = 256
PATH_BYTE_NS = 100

SCOPED_NS = 15_000
"""The cost per file of matching a path, excluding the exclusions."""
EXPECTATION_NS = 25_000
"""The cost per file of counting it for one expectation."""
BATCH_NS = 250_000
"""The cost per directory of opening a batch."""
MARKER_NS = 1_500_000
"""The cost per marker of closing a batch."""
_NAMES = """WITH RECURSIVE below (id, name) AS (SELECT ?, x'' UNION ALL SELECT inode, d.name FROM below JOIN dentries d
    ON parent = id LIMIT ?) SELECT name FROM below"""
_BELOW = """WITH RECURSIVE below (id, kind, name_bytes, path_bytes, depth) AS (SELECT ?, 0, 0, 0, 0 UNION ALL
    SELECT inode, d.kind, length(name), path_bytes + length(name) + 1, depth + 1 FROM below JOIN dentries d
    ON parent = id LIMIT ?) SELECT kind, name_bytes, path_bytes, depth FROM below"""
Rows = list[tuple[int, int, int, int]]


class MoveBudget:
    """Limits the work that one move may cause."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        namespace: Namespace,
        registry: RuleRegistry,
        triggers: Triggers,
    ) -> None:
        self._state = state
        self._settings = settings
        self._namespace = namespace
        self._registry = registry
        self._moves = Moves(state, namespace)
        self._triggers = triggers

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers of a rename."""
        self._inner = inner
        return dict.fromkeys((Rename, ScreenedRename), self._rename)

    def _rename(self, command: Rename | ScreenedRename) -> InspectedValue:
        if self._settings.level >= SAFE_TRASH and command.source and command.target:
            self._check(command)
        return self._inner[type(command)](command)

    def _check(self, command: Rename | ScreenedRename) -> None:
        principal = writer(self._state, command.session)
        source = self._namespace.find(principal.user, command.source, follow=False)
        if source.kind != DIRECTORY:
            return
        target = self._namespace.find(principal.user, command.target, follow=False)
        observer = self._triggers.observer
        if source.rule == target.rule and not (observer or self._registry.has(SCOPED)):
            return
        before, after = (
            self._registry.facts(user=principal.user, address=principal.address, path=path_text(end.path))
            | self._registry.protocol_facts(principal.session)
            for end in (source, target)
        )
        rules = [rule for trigger in (UPLOAD, INSPECT) for rule in self._registry.reaching(trigger, after, before)]
        expected = observer.entered(principal.user, before["file"], after["file"]) if observer else []
        scoped = [one for one in (*(selection_of(rule.spec) for rule in rules), *expected) if one.is_scoped]
        if source.rule == target.rule and not scoped:
            return
        self._moves.check(principal, source, target, replace=command.replace)
        rows = self._state.db.execute(_BELOW, (source.inode, MAX_MOVED + 1)).fetchall()
        work_ns = self._work_ns(principal, source, target, rows, rules)
        work_ns += self._batches_ns(source, rows, rules) if work_ns <= MAX_WORK_NS else 0
        if scoped:
            if len(rows) > MAX_MOVED:
                raise Refuse(Code.LIMIT, f"at most {MAX_MOVED} names are moved there at once; move them in parts")
            work_ns += len(rows) * len(expected) * EXPECTATION_NS + _scoped_ns(scoped, rows, source, target)
        if work_ns > MAX_WORK_NS and 2 < len(rows) <= MAX_MOVED:
            raise Refuse(
                Code.LIMIT,
                f"too many name patterns and rules apply to move {len(rows) - 1} names at once; "
                f"move at most {max(1, len(rows) * MAX_WORK_NS // work_ns)} at a time",
            )

    def _batches_ns(self, source: Resolved, rows: Rows, rules: list[StoredRule]) -> int:
        work_ns = sum(is_batched(rule.spec) for rule in rules) * sum(row[0] == DIRECTORY for row in rows) * BATCH_NS
        for patterns in filter(None, (rule.spec.get("batch_marker") for rule in rules)):
            names = self._state.db.execute(_NAMES, (source.inode, len(rows)))
            work_ns += sum(compiled(patterns).fits(name) for (name,) in names) * MARKER_NS
        return work_ns

    def _work_ns(
        self, principal: Principal, source: Resolved, target: Resolved, rows: Rows, rules: list[StoredRule]
    ) -> int:
        lists = self._namespace.profiles.of(principal.user).each("names")
        is_kept = False
        lists += [rule.spec[key] for rule in rules for key in ("names", "batch_marker") if rule.spec.get(key)]
        if source.tree != target.tree:
            is_kept = (policy := self._namespace.gate.policies.get(source.tree)) is not None and policy.trash_ms > 0
        names = [name_bytes for kind, name_bytes, *_ in rows if kind != DIRECTORY]
        above = max(len(path_text(resolved.path)) for resolved in (source, target))
        long_paths = sum(max(0, above + path_bytes - ORDINARY_PATH_BYTES) for _, _, path_bytes, _ in rows)
        return (
            len(names) * (len(rules) * RULE_NS + is_kept * KEEP_NS)
            + long_paths * (len(rules) + is_kept) * PATH_BYTE_NS
            + sum(compiled(patterns).work_ns(len(names), sum(names)) for patterns in lists)
        )


def _scoped_ns(scoped: list[FileSelection], rows: Rows, *ends: Resolved) -> int:
    """Estimates the time for matching each old and new path against the selections."""
    names = sum(len(rows) * len(end.path) + sum(row[3] for row in rows) for end in ends)
    size = sum(len(rows) * len(path_text(end.path)) + sum(row[2] for row in rows) for end in ends)
    excess = max(0, size - len(ends) * len(rows) * ORDINARY_PATH_BYTES)
    return sum(len(rows) * SCOPED_NS + excess * PATH_BYTE_NS + one.selector.work_ns(names, size) for one in scoped)
