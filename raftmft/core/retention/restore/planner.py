"""Compares the wanted entries with the current tree, and decides on the steps of a restore.

The planner predicts what `apply` would refuse, so that a dry run lists what a real run does. It runs in a thread, on a
read-only connection that stays in one transaction.

The phases are ordered so that a step never needs space or a name that a later one frees. The exception is a permanent
deletion of newer files, which waits until everything else is back.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_7, Path
from raftmft.core.erasure.exclusions import EXCLUDED, Exclusions
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Space, check_space
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK, PERMISSION_BITS, SERVER_TIME
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_PATH_BYTES, check_path, path_text
from raftmft.core.option_store import Options
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.history import fingerprint_of
from raftmft.core.retention.enforcement.policies import TreePolicy
from raftmft.core.retention.restore.entries import RestoreRequest, Wanted
from raftmft.core.retention.restore.handlers import BUSY, NOT_KEPT, WOULD_BE_LOST, is_busy
from raftmft.core.retention.restore.plan import (
    ATTRIBUTES,
    CREATE,
    LEAVE,
    OMIT,
    REMOVE,
    REPAIR,
    REPLACE,
    Growth,
    Places,
    RestorePlan,
    RestoreStep,
    key_of,
)
from raftmft.core.retention.restore.screening import NO_LINK, Screening
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

# Directories are removed from the bottom up and created from the top down, in one phase for each depth.
_DEPTHS = MAX_PATH_BYTES
CLEARING, SHRINKING, DIRECTORIES, GROWING, DELETING = (number * _DEPTHS for number in range(5))
HELD = "it is under a legal hold; restore to another path with --to"
WRITE_ONCE = "it is within its write-once period; restore to another path with --to"
EXISTS = "something else exists at this path; add --overwrite to replace it"
OVER_LIMIT = "keeping it would exceed --max-kept of the retention policy; raise that limit, or add --overwrite"
NOT_EMPTY = "it contains an entry that cannot be removed"
BLOCKED = "an entry that cannot be removed is in the way, or its directory cannot be created"


class _Current(NamedTuple):
    path: Path
    parent: int
    name: bytes
    inode: int
    kind: int
    mode: int
    mtime: int
    size: int
    digest: str
    depth: int
    ids: bytes
    target: bytes
    version: int
    names: int


_COLUMNS = "i.id, i.kind, mode, mtime, size, digest, depth, ids, target, version, nlink"


class Planner:
    """Fills one plan: call `compare`, mark the files that the source cannot supply, and then call `check_limits`.

    `source` describes the source for the audit log. `pulse` is called for each entry, and can raise to cancel. Raises
    Refuse if the request as a whole cannot be carried out.
    """

    def __init__(
        self,
        reader: sqlite3.Connection,
        plan: RestorePlan,
        request: RestoreRequest,
        source: str,
        pulse: Callable[[], None] = lambda: None,
    ) -> None:
        self._db = reader
        self._plan = plan
        self._request = request
        self._pulse = pulse
        self._state = state = State(reader)
        settings = ClusterSettings(state)
        audit = AuditWriter(state)
        options = Options(state, settings, audit)
        profiles = Profiles(state, Catalog(state, settings), options)
        fs = FsDomain(Context(state, settings, options, audit), profiles)
        self._namespace = fs.namespace
        self._gate = fs.namespace.gate
        self._exclusions = Exclusions(state, settings)
        self._screening = Screening(state, RuleRegistry(state, settings, profiles, audit))
        self._tree_name, self._view, self._top = fs.browser.locate(request.destination)
        check_path(self._top)
        profiles.check_not_private(self._tree_name + path_text(self._top))
        self._omitted = STORAGE if request.omits_storage(settings.level) else None
        tree = self._view.uid
        self._policy = self._gate.policies.get(tree) or TreePolicy(tree, self._tree_name, 0)
        (self._clock_ms,) = reader.execute("SELECT clock_ms FROM retention").fetchone()
        self._top_parent = self._missing_parents = 0
        self.places = Places(
            "/" + "/".join(filter(None, request.path.split("/"))),
            self._tree_name + (path_text(self._top) if self._top else ""),
            tree,
            source,
            request.actor,
            is_checked=settings.level >= RELEASE_0_7,
        )

    # --- the difference ------------------------------------------------------------------------------------------
    def compare(self) -> None:
        """Adds a step for each difference. Call it again after marking files as lost in the plan."""
        self._plan.clear()
        self._check_top()
        obstacle: Path | None = None
        for wanted, current in _paired(self._plan.all_wanted(), self._walk()):
            self._pulse()
            if wanted is not None and self._is_excluded(wanted, current):
                self._omit(wanted)
            elif current is not None and (wanted is None or (wanted.kind == DIRECTORY) != (current.kind == DIRECTORY)):
                if wanted is not None:
                    obstacle = current.path
                self._remove(current, is_obstacle=obstacle is not None and current.path[: len(obstacle)] == obstacle)
                if wanted is not None:
                    self._create(wanted, 0)
            elif wanted is not None and current is not None:
                self._update(wanted, current)
            elif wanted is not None:
                self._create(wanted, self._parent_of(wanted.path))

    def _is_excluded(self, wanted: Wanted, current: _Current | None) -> bool:
        """An entry that is in place does not come back. An administrator may have restored it from the trash."""
        is_in_place = current is not None and _is_same_content(wanted, current)
        return not is_in_place and bool(self._exclusions.find(wanted.provenance))

    def _omit(self, wanted: Wanted) -> None:
        """Lists an excluded entry. Whatever has its path now stays there."""
        if not wanted.path and wanted.kind != DIRECTORY:
            raise Refuse(
                Code.CONFLICT,
                f"{clipped(self.places.origin)} is not restored, because {EXCLUDED}; raftmft file trash lists a "
                "removed file for 30 days",
            )
        self._plan.add_step(RestoreStep(wanted.path, OMIT, wanted.kind, wanted.size), Growth())

    def _check_top(self) -> None:
        request = self._request
        top = self._plan.wanted(())
        origin = clipped(self.places.origin)
        if top is None:
            raise Refuse(Code.NOT_FOUND, f"{origin} did not exist {self.places.source}; check the path and the time")
        if top.kind == DIRECTORY and not request.is_recursive:
            raise Refuse(Code.IS_A_DIRECTORY, f"{origin} was a directory; add --all to restore everything in it")
        if top.kind != DIRECTORY and not self._top:
            raise Refuse(Code.IS_A_DIRECTORY, f"{self._tree_name} is a directory; give --to with a file's name")

    def _walk(self) -> Iterator[_Current]:
        """Yields the current entries at and below the destination, in the order of the plan's paths."""
        inode = self._view.home
        kind = DIRECTORY
        for depth, name in enumerate(self._top):
            if kind != DIRECTORY:
                above = clipped(self._tree_name + path_text(self._top[:depth]))
                raise Refuse(Code.NOT_A_DIRECTORY, f"{above} is not a directory; restore that path, or use --to")
            self._missing_parents = len(self._top) - depth - 1
            self._top_parent = 0 if self._missing_parents else inode
            if (found := self._namespace.lookup(inode, name)) is None:
                return
            inode, kind = found
        if kind == DIRECTORY and not (self._request.is_recursive and self._is_directory_expected()):
            raise Refuse(
                Code.IS_A_DIRECTORY,
                f"{clipped(self.places.destination)} is a directory; give --to with a "
                "file's name" + ("" if self._request.to else ", or add --all"),
            )
        row = self._db.execute(f"SELECT {_COLUMNS} FROM inodes i WHERE id = ?", (inode,)).fetchone()
        yield _Current((), self._top_parent, self._top[-1] if self._top else b"", *row)
        stack: list[tuple[Path, sqlite3.Cursor]] = [((), self._children(inode))]
        while stack:
            above_path, rows = stack[-1]
            if (row := rows.fetchone()) is None:
                stack.pop()
                continue
            entry = _Current((*above_path, row[1]), *row)
            if entry.path == self._omitted:
                continue
            yield entry
            if entry.kind == DIRECTORY and not self._is_too_long(entry.path):
                stack.append((entry.path, self._children(entry.inode)))

    def _is_directory_expected(self) -> bool:
        """Returns False if --to names a directory for a file.

        That is more likely a mistake than a wish to remove the directory.
        """
        top = self._plan.wanted(())
        return not self._request.to or (top is not None and top.kind == DIRECTORY)

    def _children(self, directory: int) -> sqlite3.Cursor:
        return self._db.execute(
            f"SELECT parent, name, {_COLUMNS} FROM dentries JOIN inodes i ON id = inode WHERE parent = ? ORDER BY name",
            (directory,),
        )

    def _is_too_long(self, path: Path) -> bool:
        return len(key_of((*self._top, *path))) >= MAX_PATH_BYTES

    def _parent_of(self, path: Path) -> int:
        """Returns the inode of the directory that would contain a path, or 0 if it does not exist yet."""
        inode = self._view.home
        for name in (*self._top, *path)[:-1]:
            if (found := self._namespace.lookup(inode, name)) is None:
                return 0
            inode = found[0]
        return inode

    def _create(self, wanted: Wanted, parent: int) -> None:
        path = (*self._top, *wanted.path)
        try:
            check_path(path)
            problem = BUSY if parent and is_busy(self._state, parent, path[-1], 0) else ""
        except Refuse as refusal:
            problem = str(refusal)
        if wanted.kind == FILE and wanted.content is None:
            problem = NOT_KEPT
        phase = DIRECTORIES + min(len(wanted.path), _DEPTHS - 1) if wanted.kind == DIRECTORY else GROWING
        growth = _added(wanted)
        self._plan.add_step(
            RestoreStep(wanted.path, CREATE, wanted.kind, wanted.size, phase, problem=problem),
            growth if wanted.path else growth._replace(names=growth.names + self._missing_parents),
        )

    def _update(self, wanted: Wanted, current: _Current) -> None:
        request = self._request
        is_same = _is_same_content(wanted, current)
        is_lost = is_same and wanted.size > 0 and self._plan.is_lost(wanted.path)
        if is_lost and wanted.content is not None and wanted.content.ids == current.ids:
            self._plan.add_step(RestoreStep(wanted.path, REPAIR, FILE, wanted.size, GROWING), Growth())
        elif is_lost:
            is_same = False
        elif is_same and wanted.kind == FILE and wanted.size:
            self._plan.add_matching(wanted.path, Manifest(current.size, current.depth, current.ids))
        step = RestoreStep(wanted.path, ATTRIBUTES, wanted.kind, wanted.size, GROWING, current.inode, current.version)
        if wanted.kind == DIRECTORY and self._is_too_long(wanted.path):
            self._plan.add_step(step._replace(problem="its path is too long to compare what is in it"), Growth())
        elif is_same and (_has_same_attributes(wanted, current) or (request.to and not request.overwrite)):
            self._plan.unchanged += not is_lost
        elif wanted.kind == DIRECTORY:
            self._plan.add_step(step, Growth())
        elif is_same and current.names == 1:  # otherwise, the file's other names would change too
            self._plan.add_step(step._replace(problem=self._protection(current)), Growth())
        else:
            is_permanent = not self._policy.trash_ms
            if wanted.kind == FILE and wanted.content is None:
                problem = NOT_KEPT
            elif not (problem := self._protection(current)) and not request.overwrite:
                problem = EXISTS if request.to else WOULD_BE_LOST if is_permanent else ""
            growth = Growth(*map(sum, zip(_added(wanted), self._freed(current), strict=True)))
            phase = SHRINKING if max(growth.file_bytes, growth.files, growth.names) <= 0 else GROWING
            self._plan.add_step(
                step._replace(action=REPLACE, phase=phase, is_permanent=is_permanent, problem=problem), growth
            )

    def _remove(self, current: _Current, *, is_obstacle: bool) -> None:
        request = self._request
        has_trash = bool(self._policy.trash_period_s)
        step = RestoreStep(
            current.path,
            REMOVE,
            current.kind,
            current.size if current.kind == FILE else 0,
            0,
            current.inode,
            current.version,
        )
        if not is_obstacle and request.to:
            return
        if not (is_obstacle or has_trash or request.delete_newer):
            self._plan.add_step(step._replace(action=LEAVE), Growth())
            return
        problem = self._protection(current)
        if current.kind == DIRECTORY and self._is_too_long(current.path):
            problem = "its path is too long; rename a directory above it"
        elif is_obstacle and not problem and not request.overwrite:
            problem = EXISTS if request.to else "" if has_trash or current.kind == DIRECTORY else WOULD_BE_LOST
        phase = CLEARING if is_obstacle or has_trash else DELETING
        if current.kind == DIRECTORY:
            phase += _DEPTHS - 1 - len(current.path)
        is_permanent = not has_trash and current.kind != DIRECTORY
        self._plan.add_step(
            step._replace(phase=phase, is_permanent=is_permanent, problem=problem), self._freed(current)
        )

    def _freed(self, current: _Current) -> Growth:
        if current.kind != FILE or current.names > 1:
            return Growth(names=-1)
        return Growth(-current.size, -1, kept_bytes=current.size if self._policy.trash_ms else 0)

    def _protection(self, current: _Current) -> str:
        """Returns why an entry cannot be changed, or "". This mirrors `RetentionGate.check`, which writes the clock."""
        policy = self._policy
        if policy.holds and self._gate.latest_hold(current.inode):
            return HELD
        if policy.write_once_s and current.kind != DIRECTORY:
            row = self._db.execute("SELECT since_ms FROM ages WHERE file = ?", (current.inode,)).fetchone()
            if row is None or self._clock_ms - row[0] < 1000 * policy.write_once_s:
                return WRITE_ONCE
        return BUSY if is_busy(self._state, current.parent, current.name, current.inode) else ""

    # --- limits, and steps that depend on others -----------------------------------------------------------------
    def check_limits(self) -> None:
        """Goes through the steps in the order of their execution, and marks those that cannot succeed."""
        total = Growth()
        step = None
        while page := self._plan.runnable(step):
            for step, wanted, growth in page:
                self._pulse()
                try:
                    checked = self._checked(step, wanted, total, growth)
                except Refuse as refusal:
                    checked = step._replace(problem=str(refusal))
                else:
                    total = Growth(*map(sum, zip(total, growth, strict=True)))
                if checked != step:
                    self._plan.update([checked])

    def _checked(self, step: RestoreStep, wanted: Wanted | None, total: Growth, growth: Growth) -> RestoreStep:
        """Returns the step with its final flags, or raises Refuse. `total` is the growth of the steps before it."""
        plan = self._plan
        policy = self._policy
        if step.action == REMOVE and step.kind == DIRECTORY and plan.stays_below(step.path):
            raise Refuse(Code.NOT_EMPTY, NOT_EMPTY)
        if step.action == CREATE and (plan.is_refused(step.path) or plan.is_refused(step.path[:-1])):
            raise Refuse(Code.CONFLICT, BLOCKED)
        if (
            growth.kept_bytes
            and not policy.holds
            and (0 < policy.limit_bytes < policy.kept_bytes + total.kept_bytes + growth.kept_bytes)
        ):
            if not (self._request.overwrite or step.is_permanent):
                raise Refuse(Code.QUOTA, OVER_LIMIT)
            step = step._replace(is_permanent=True)
        if growth.file_bytes > 0 or growth.files > 0:
            quota = Admission(self._state, self._namespace).quota(policy.tree)
            quota = quota._replace(used_bytes=quota.used_bytes + total.file_bytes, files=quota.files + total.files)
            check_space(Space(quota, growth.file_bytes, max(0, growth.files)), origins.RESTORE)
        if growth.names > 0:
            self._namespace.directories.check(policy.tree, total.names + growth.names)
        if wanted and step.action in (CREATE, REPLACE) and self._screening.case_of(self.places.put(step, wanted)):
            if wanted.kind == LINK:
                raise Refuse(Code.CONFLICT, NO_LINK)
            step = step._replace(is_inspected=True)
        return step


def _paired(wanted: Iterator[Wanted], current: Iterator[_Current]) -> Iterator[tuple[Wanted | None, _Current | None]]:
    """Merges two sequences that are ordered by path."""
    left = next(wanted, None)
    right = next(current, None)
    while left is not None or right is not None:
        takes_left = left is not None and (right is None or left.path <= right.path)
        takes_right = right is not None and (left is None or right.path <= left.path)
        yield left if takes_left else None, right if takes_right else None
        if takes_left:
            left = next(wanted, None)
        if takes_right:
            right = next(current, None)


def _added(wanted: Wanted) -> Growth:
    return Growth(wanted.size, 1) if wanted.kind == FILE else Growth(names=1)


def _is_same_content(wanted: Wanted, current: _Current) -> bool:
    if wanted.kind != FILE or current.kind != FILE:
        return (wanted.kind, wanted.target) == (current.kind, current.target)
    if wanted.size != current.size:
        return False
    if wanted.digest and wanted.digest == current.digest:
        return True
    return wanted.content.ids == current.ids if wanted.content else wanted.fingerprint == fingerprint_of(current.ids)


def _has_same_attributes(wanted: Wanted, current: _Current) -> bool:
    """Ignores the mtime of a directory, which every change in it sets, and one that a restore would not keep."""
    ignores_time = wanted.kind == DIRECTORY or bool(wanted.mode & current.mode & SERVER_TIME)
    has_same_mode = wanted.mode & PERMISSION_BITS == current.mode & PERMISSION_BITS
    return has_same_mode and (ignores_time or wanted.mtime == current.mtime)
