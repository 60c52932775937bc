"""Applies retention to every change of a file: refuses to change protected files, and keeps replaced content.

Namespace calls the gate whenever it adds or removes a name, so no handler can omit the check. Only code that changes an
inode in place must call the gate itself: `replacing` for content, `check` for attributes, and `leaving` and
`arrived_all` for the files in a directory that is moved. It must also report changed attributes and moved directories
to `history`.

Replaced or removed content becomes a row in `kept`, under the version that it had. It therefore keeps its position in
the walks of repair, check and member removal (fs/content_registry.py), and the sweep never sees it unreferenced. The
most recent rows of a file are its *versions*, which follow it through renames. All other rows are *trash*. When a file
gets a path, the most recent trash of that path becomes its versions, because most clients replace a file with another
one instead of overwriting it.

From feature level 7, a file that is moved to another tree also leaves trash behind. The same version can then be kept
twice, so the second row gets a synthetic version number. Each row also records the *author* of its content, for
retention/eviction.py.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Sequence

from raftmft.core.audit.kinds import KEPT_VERSION, PURGED_VERSION, REFUSED_COMMAND
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Command, Path
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_PATH_BYTES, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.copies import BURST_COPIES, limit_copies
from raftmft.core.retention.enforcement.history import RetentionHistory
from raftmft.core.retention.enforcement.minimum_periods import AFTER_POLICY_CHANGE, MinimumPeriod, MinimumPeriods
from raftmft.core.retention.enforcement.policies import GRACE_MS, RESTORABLE_MS, Policies, TreePolicy
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from raftmft.core.state import Refuse, State
from raftmft.core.trees import location_of
from raftmft.text.display import clipped

HELD = "it is under a legal hold, and stays as it is"
WRITTEN = "this folder is write-once: what is in it stays as it is; use a new name"
"""Callers recognize these rejections by their replicated texts, so they cannot be reworded."""
MAX_RECORDED = 1000
"""If one move leaves more than this number of files in the trash, they share a single audit record."""
_UP = "WITH RECURSIVE up(id) AS ({} UNION SELECT parent FROM up JOIN dentries ON inode = up.id) "
_LATEST = "ORDER BY at DESC, version DESC"
_CONTENT = "version, uid, gid, mode, mtime, digest, size, depth, ids"
_COPIES = f"(SELECT 1 + count(*) FROM (SELECT 1 FROM kept WHERE tree = i.uid AND path = ?2 LIMIT {BURST_COPIES}))"
_TO_KEEP_AT_LEVEL_5 = f"SELECT {_COPIES}, 0, {_CONTENT} FROM inodes i WHERE id = ?1"
_TO_KEEP = (
    f"SELECT {_COPIES}, EXISTS (SELECT 1 FROM kept k WHERE k.version = i.version), {_CONTENT}, author FROM inodes i "
    "LEFT JOIN ages ON file = id WHERE id = ?1"
)
"""Selects the path's copies, whether the file's version is already kept, and what a row in `kept` takes from it."""
_KEPT = "version, tree, file, path, at, time_ms, gone_ms, maker, mode, mtime, digest, size, depth, ids"
_KEEP_AT_LEVEL_5 = f"INSERT INTO kept ({_KEPT}) VALUES ({', '.join('?' * 14)})"
_KEEP = f"INSERT INTO kept ({_KEPT}, author) VALUES ({', '.join('?' * 15)})"
_KEEP_WITH_INODE = f"INSERT INTO kept ({_KEPT}, author, inode) VALUES ({', '.join('?' * 15)}, ?3)"
_IN_TRASH = "SELECT version FROM kept WHERE tree = ? AND path = ? AND {} = ? AND ids = ? AND +file = 0 ORDER BY 1"
_BEGIN_AGE = "INSERT OR REPLACE INTO ages (file, tree, since_ms, turn_ms)"


class Protected(Refuse):
    """A refusal by retention. Unlike other refusals, it is recorded in the audit log."""

    def __init__(self, code: Code, text: str, path: str | None = None) -> None:
        super().__init__(code, text)
        self.path = path


class RetentionGate:
    """Checks and records changes of files for retention. It does nothing in a tree without a policy."""

    def __init__(self, state: State, policies: Policies, audit: AuditWriter) -> None:
        self._state = state
        self.policies = policies
        self._audit = audit
        self._rows = policies.rows
        self.history = RetentionHistory(state, policies)
        self.minimum_periods = MinimumPeriods(policies)
        self.on_copy: Callable[..., None] = lambda old, new, is_moved=False: None
        """Is called when a version gets a further number. See `Repeats.inherit` in rules/corrections/."""

    # --- protection ----------------------------------------------------------------------------------------------
    def check(self, inode: int, *, finisher: int = 0, goes_on: bool = False, discards: bool = False) -> None:
        """Raises Protected if a legal hold or a write-once period forbids changing a file or link.

        Two kinds of change count as part of the file's upload, and are allowed. `goes_on` means that the upload that
        published the file is continuing. `finisher` is the uid of a user who is performing the usual steps after CLOSE,
        which the file's creator may do for GRACE_MS. Neither exception applies if a hold was placed after the content
        was published. Under any hold, a change that `discards` non-empty content is refused.
        """
        policy = self.policies.over(inode)
        if policy is None or not (policy.holds or policy.write_once_s):
            return
        ((version, maker, names, size, since),) = self._rows(
            "SELECT version, gid, nlink, size, since_ms FROM inodes LEFT JOIN ages ON file = id WHERE id = ?", inode
        )
        age = None if since is None else self.policies.clock_ms() - since
        is_own = goes_on or (0 < finisher == maker and age is not None and age < GRACE_MS)
        if policy.holds and self.latest_hold(inode) > (version if is_own and not (discards and size) else 0):
            raise self._refusal(policy, inode, HELD)
        if policy.write_once_s and names and not is_own and (age is None or age < 1000 * policy.write_once_s):
            raise self._refusal(policy, inode, WRITTEN)

    def check_directory(self, inode: int, *, only_holds: bool = False) -> None:
        """Raises Protected if a directory may not be renamed or removed."""
        if (policy := self.policies.over(inode)) is None:
            return
        above_holds = _UP.format("SELECT inode FROM holds WHERE tree = ?") + "SELECT 1 FROM up WHERE id = ?"
        if policy.holds and (self.latest_hold(inode) or self._rows(above_holds, policy.tree, inode)):
            raise self._refusal(policy, inode, HELD)
        if (
            policy.write_once_s
            and not only_holds
            and self._rows("SELECT 1 FROM dentries WHERE parent = ? LIMIT 1", inode)
        ):
            raise self._refusal(policy, inode, WRITTEN)

    def latest_hold(self, inode: int) -> int:
        """Returns the Raft index of the latest hold on the inode or on any directory above it, or 0 if none."""
        query = _UP.format("SELECT ?") + "SELECT max(holds.id) FROM up JOIN holds ON inode = up.id"
        return int(self._rows(query, inode)[0][0] or 0)

    def record_refusal(self, command: Command, refusal: Protected) -> None:
        """Records a refusal in the audit log. The state machine calls this after it has rolled the command back."""
        outcome = f"{REFUSED_COMMAND}{type(command).__name__}: {refusal}"
        if session := getattr(command, "session", 0):
            principal = session_of(self._state, session)
            self._audit.record(
                "retention",
                user=principal.user,
                path=refusal.path,
                member=principal.member,
                address=principal.address,
                session=session,
                outcome=outcome,
            )
        else:
            self._audit.record(
                "retention", user=clipped(getattr(command, "actor", "")) or None, path=refusal.path, outcome=outcome
            )

    # --- files that are added, replaced or removed ---------------------------------------------------------------
    def replacing(self, file: int, *, goes_on: bool = False, finisher: int = 0, author: int = 0) -> None:
        """Checks that a file's content may be replaced, keeps the old content if the policy requires it, and restarts
        the file's age. Raises Protected.

        With `goes_on`, the old content is part of the same upload, such as that of an fsync, and is not kept.
        `finisher` is a sender who was allowed to reopen the file, and who may finish regardless of how long the upload
        took.
        """
        if (policy := self.policies.over(file)) is None:
            return
        self.check(file, goes_on=goes_on or bool(finisher), discards=not goes_on)
        self.history.changing(file)
        if policy.trash_ms and not goes_on and not self._is_placeholder(policy, file):
            path = path_text(self.path_of(file))
            now_ms = self.policies.clock_ms()
            copies = self._keep(policy, [(file, path)], now_ms, is_routine=True)
            self.trim(policy, file)
            if copies >= BURST_COPIES:
                self._limit_copies(policy, path, now_ms)
        self._begin_age(policy, file)
        self.set_author(file, author)

    def reverting(self, file: int, version: int, at: int, since_ms: int | None, author: int | None) -> None:
        """Undoes the `replacing` of the Raft index `at`, before the file gets that version back, with its age."""
        self.history.changing(file)
        for tree, size in self._rows("SELECT tree, size FROM kept WHERE version = ? AND at = ?", version, at):
            self.policies.delete_kept(tree, version, size)
        if since_ms is not None:
            self._rows(
                "UPDATE ages SET since_ms = ?1, turn_ms = ?1, author = ?2 WHERE file = ?3", since_ms, author, file
            )

    def set_author(self, file: int, uid: int) -> None:
        """Records who supplied the current content of a file in a tree with a policy."""
        if self.policies.is_level_7:
            self._rows("UPDATE ages SET author = ? WHERE file = ?", uid, file)

    def removed(self, file: int, parent: int, name: bytes, *, restorable: bool = False, is_saved: bool = False) -> None:
        """Moves a file's content and versions to the trash, after its last name has been removed.

        Content that `is_saved` elsewhere is not kept again. Below feature level 16, a `restorable` file is kept even if
        the policy has no trash. Its trash period, and that of its versions, begins only after RESTORABLE_MS.
        """
        if (policy := self.policies.over(file)) is None:
            return
        path = path_text((*self.path_of(parent), name))
        now_ms = self.policies.clock_ms()
        gone_ms = now_ms + (RESTORABLE_MS if restorable else 0)
        is_kept = (policy.trash_ms or restorable) and not is_saved
        copies = self._keep(policy, [(file, path)], gone_ms, is_routine=True) if is_kept else 0
        db = self._state.db
        db.execute(
            "UPDATE kept SET file = 0, path = ?, gone_ms = ? WHERE file = +? AND file > 0", (path, gone_ms, file)
        )
        if self._state.cache.may_have_rows["ages"]:
            db.execute("DELETE FROM ages WHERE file = ?", (file,))
        if copies >= BURST_COPIES:
            self._limit_copies(policy, path, now_ms)

    def protect(self, file: int, parent: int, name: bytes, minimum: MinimumPeriod) -> None:
        """Puts the content that a name is losing into the trash for a minimum period, even if the tree has no trash."""
        policy = self.policies.ensure_over(file)
        now = self.policies.clock_ms()
        path = path_text((*self.path_of(parent), name))
        just_kept = (
            "SELECT k.version FROM kept k JOIN inodes i USING (size, ids) "
            "WHERE tree = ? AND path = ? AND at = ? AND i.id = ? ORDER BY 1",
            policy.tree,
            path,
            self._state.index,
            file,
        )
        if not (kept := self._rows(*just_kept)):
            self._keep(policy, [(file, path)], now)
            kept = self._rows(*just_kept)
        self.minimum_periods.begin([version for (version,) in kept], minimum)

    def protect_content(
        self,
        root: int,
        path: str,
        version: int,
        content: Manifest,
        digest: str,
        mode: int,
        mtime: int,
        minimum: MinimumPeriod,
    ) -> int:
        """Like `protect`, for content that may no longer have a file. Returns its version in the trash.

        It counts as removed at its `version`, so a restore of the path still prefers later content.
        """
        policy = self.policies.ensure_over(root)
        identity = (policy.tree, path, version, content.ids)
        same = self._rows(_IN_TRASH.format("at"), *identity)
        if not same and self.policies.is_level_16:  # the overwrite that superseded it has usually kept it already
            same = self._rows(_IN_TRASH.format("version"), *identity)
        if same:
            kept = same[0][0]
        else:
            kept = version
            if self._rows("SELECT 1 FROM kept WHERE version = ?", version):
                kept = max(self._rows("SELECT max(version) FROM kept")[0][0] + 1, FIRST_SYNTHETIC_VERSION)
                self.on_copy(version, kept)
            self._rows(
                f"INSERT INTO kept ({_KEPT}, author) VALUES (?,?,0,?,?,?,0,0,?,?,?,?,?,?,NULL)",
                kept,
                policy.tree,
                path,
                version,
                self._state.now_ms,
                mode,
                mtime,
                digest,
                content.size,
                content.depth,
                content.ids,
            )
            self.policies.count_kept(policy.tree, 1, content.size)
        self.minimum_periods.begin([kept], minimum)
        return int(kept)

    def leaving(self, tree: int, paths: Callable[[], Sequence[tuple[int, str]]]) -> None:
        """Keeps files in this tree's trash before they are moved to another tree, where they could be deleted without a
        trace. `paths` returns each file with its path in this tree, and is called only if necessary.
        """
        if not self.policies.is_level_7 or (policy := self.policies.get(tree)) is None or not policy.trash_ms:
            return
        self.put_in_trash(policy, paths())

    def put_in_trash(self, policy: TreePolicy, files: Sequence[tuple[int, str]]) -> None:
        """Puts the content and the versions of files into the trash, under the given paths in their tree."""
        now = self.policies.clock_ms()
        if policy.trash_ms:
            self._keep(policy, files, now, is_routine=True)
        self._leave(files, now)

    def hide(self, file: int, *, sender: int = 0) -> None:
        """Hides the kept content of a file that the server has taken away, except from a `sender` who created it."""
        if self.policies.is_level_16:
            self._rows("UPDATE kept SET only_for = iif(maker = ?1, ?1, 0) WHERE inode = ?2", sender, file)

    def named(self, file: int, parent: int, name: bytes) -> None:
        """Handles a new name of a file. The most recent trash of that path becomes the file's versions."""
        policy = self.arrived(file, parent)
        if policy is not None and policy.versions and policy.kept_files:
            # Trash within its RESTORABLE_MS remains trash, because as a version it would lose that protection.
            self._rows(
                "UPDATE kept SET file = ? WHERE version IN (SELECT version FROM kept WHERE tree = ? AND "
                f"path = ? AND +file = 0 AND gone_ms <= (SELECT clock_ms FROM retention) {_LATEST} LIMIT ?)",
                file,
                policy.tree,
                path_text((*self.path_of(parent), name)),
                policy.versions,
            )
            self.trim(policy, file)

    def arrived(self, file: int, directory: int) -> TreePolicy | None:
        """Starts a file's age if it is new to the tree of `directory`. Returns that tree's policy, or None."""
        policy = self.policies.over(directory)
        if policy is None and not self._state.cache.may_have_rows["ages"]:
            return None
        before = self._rows("SELECT tree FROM ages WHERE file = ?", file)
        if policy is None or before != [(policy.tree,)]:
            if before:
                self._leave([(file, None)], self.policies.clock_ms())
            if policy is not None and self.policies.for_files(policy.tree).is_watched:
                self._begin_age(policy, file)
        return policy

    def arrived_all(self, files: Sequence[int], source: int, target: int) -> None:
        """Like `arrived`, for several files that were moved from the tree `source` to the tree `target`."""
        if self.policies.get(source) is not None and (
            aged := self._state.for_ids("SELECT file, NULL FROM ages WHERE file IN ({ids})", files)
        ):
            self._leave(aged, self.policies.clock_ms())
        if files and self.policies.for_files(target).is_watched:
            now = self.policies.clock_ms()
            self._state.for_ids(
                f"{_BEGIN_AGE} SELECT id, ?, ?, ? FROM inodes WHERE id IN ({{ids}})", files, target, now, now
            )

    def trim(self, policy: TreePolicy, file: int) -> None:
        """Moves the versions that exceed the policy's number to the trash, oldest first.

        While files are being updated for a changed policy, these versions get a day's grace, as the number may be a
        mistake. The one that an overwrite has just added is ordinary trash.
        """
        excess = f"SELECT version, at FROM kept WHERE file = +? AND file > 0 {_LATEST} LIMIT -1 OFFSET ?"
        if policy.scanned is not None and self.policies.is_level_16:
            older = [version for version, at in self._rows(excess, file, policy.versions) if at < self._state.index]
            self.minimum_periods.begin(older, AFTER_POLICY_CHANGE)
        self._rows(f"UPDATE kept SET file = 0 WHERE version IN (SELECT version FROM ({excess}))", file, policy.versions)

    def purge(self, policy: TreePolicy, version: int, *, is_early: bool) -> None:
        """Deletes one entry of the trash, and audits that."""
        ((path, size, digest),) = self._rows("SELECT path, size, digest FROM kept WHERE version = ?", version)
        self.policies.delete_kept(policy.tree, version, size)
        outcome = f"{PURGED_VERSION}{version}, for room" if is_early else f"{PURGED_VERSION}{version}"
        self._audit.record("retention", path=policy.path + path, size=size, digest=digest, outcome=outcome)

    def path_of(self, inode: int) -> Path:
        """Returns the inode's path in its tree, using its first name. The beginning of a path that exceeds
        MAX_PATH_BYTES is cut off, but the result still exceeds the limit, so it cannot be mistaken for a valid path.
        """
        names = []
        size = 0
        while size <= MAX_PATH_BYTES and (location := location_of(self._state, inode)):
            inode, name = location
            names.append(name)
            size += len(name) + 1
        return tuple(reversed(names))

    def _is_placeholder(self, policy: TreePolicy, file: int) -> bool:
        """Many clients create an empty file before they write it, which a default trash need not keep."""
        return (
            self.policies.is_level_16
            and policy.has_default_trash
            and not policy.versions
            and bool(self._rows("SELECT 1 FROM inodes WHERE id = ? AND size = 0", file))
        )

    def _limit_copies(self, policy: TreePolicy, path: str, now_ms: int) -> None:
        if not (self.policies.is_level_16 and policy.has_default_trash):
            return
        version = limit_copies(self.policies, policy.tree, path, now_ms)
        if version and not policy.holds and not self.history.pinned([policy.tree], now_ms):
            self.purge(policy, version, is_early=True)

    def _keep(
        self, policy: TreePolicy, files: Sequence[tuple[int, str]], gone_ms: int, *, is_routine: bool = False
    ) -> int:
        """Adds the files' content to `kept`. Returns the last path's number of copies, or a part of a large number.

        A deletion, overwrite or move `is_routine`. Its own audit record is enough for a default trash, from level 16.
        """
        state = self._state
        is_level_16 = self.policies.is_level_16
        is_level_7 = is_level_16 or self.policies.is_level_7
        rows = []
        records = []
        synthetic = copies = total = 0
        for file, path in files:
            if self.policies.skips_trash(policy.tree, path):
                continue
            found = state.db.execute(_TO_KEEP if is_level_7 else _TO_KEEP_AT_LEVEL_5, (file, path)).fetchone()
            copies, is_taken, version, tree, *content = found
            digest, size = content[3:5]
            if is_taken:
                last = synthetic or state.db.execute("SELECT max(version) FROM kept").fetchone()[0]
                synthetic = max(last + 1, FIRST_SYNTHETIC_VERSION)
                self.on_copy(version, synthetic)
                version = synthetic
            rows.append((version, tree, file, path, state.index, state.now_ms, gone_ms, *content))
            records.append((path, size, digest, f"{KEPT_VERSION}{version}"))
            total += size
        if not rows:
            return 0
        older = _KEEP if is_level_7 else _KEEP_AT_LEVEL_5
        state.db.executemany(_KEEP_WITH_INODE if is_level_16 else older, rows)
        self.policies.count_kept(policy.tree, len(rows), total)
        if is_routine and is_level_16 and not policy.trash_s and not policy.versions:
            return int(copies)
        if len(records) > MAX_RECORDED:
            directory = posixpath.dirname(posixpath.commonprefix([path for _, path in files]))
            records = [(directory, total, None, f"kept {len(rows)} files")]
        for path, size, digest, outcome in records:
            self._audit.record("retention", path=policy.path + path, size=size, digest=digest, outcome=outcome)
        return int(copies)

    def _leave(self, files: Sequence[tuple[int, str | None]], gone_ms: int) -> None:
        state = self._state
        paths = dict(files)
        versions = state.for_ids("SELECT version, file FROM kept WHERE file > 0 AND file IN ({ids})", list(paths))
        state.db.executemany(
            "UPDATE kept SET file = 0, path = coalesce(?, path), gone_ms = ? WHERE version = ?",
            [(paths[file], gone_ms, version) for version, file in versions],
        )
        state.for_ids("DELETE FROM ages WHERE file IN ({ids})", list(paths))

    def _begin_age(self, policy: TreePolicy, file: int) -> None:
        self._rows(f"{_BEGIN_AGE} VALUES (?1,?2,?3,?3)", file, policy.tree, self.policies.clock_ms())

    def _refusal(self, policy: TreePolicy, inode: int, text: str) -> Protected:
        return Protected(Code.PERMISSION, text, policy.path + path_text(self.path_of(inode)))
