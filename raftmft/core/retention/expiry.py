"""Expires files and purges trash, in bounded steps that the leader proposes (features/retention/expiry.py).

Only `apply` decides what is due, so it is safe to propose a step at any time, or twice.

A wrong unit in a new policy could make every file expire immediately. From feature level 7, a file therefore stays
restorable for RESTORABLE_MS if it existed when a policy was set or shortened, and is due within RESTORABLE_MS of that
change.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import KeptDrop, RetentionCheck, RetentionStep, TrashEvict
from raftmft.core.retention.enforcement.minimum_periods import AFTER_POLICY_CHANGE
from raftmft.core.retention.enforcement.policies import OFF, RESTORABLE_MS, TICK_MS, TreePolicy
from raftmft.core.retention.prediction import check_kept
from raftmft.core.retention.trash import TrashStore
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

FILES_AT_ONCE = TREES_AT_ONCE = 100
MAX_POSTPONE_MS = 86_400_000
QUIET_MS = 86_400_000
"""The longest time between the checks of a tree that has only the default trash, as every home may have."""


class Expiry:
    """Applies RetentionCheck, RetentionStep, TrashEvict and KeptDrop."""

    def __init__(self, state: State, namespace: Namespace, trash_store: TrashStore, audit: AuditWriter) -> None:
        self._state = state
        self._namespace = namespace
        self._trash_store = trash_store
        self._audit = audit
        self._gate = namespace.gate
        self._policies = namespace.gate.policies
        self._rows = self._policies.rows

    def check(self, command: RetentionCheck) -> dict[str, Any]:
        """Advances the retention clock, and returns when work is due in each of the given trees."""
        waits_ms, full = self.advance([*filter(None, map(self._policies.get, command.trees[:TREES_AT_ONCE]))])
        return {"waits": [[tree, max(0, wait_ms)] for tree, wait_ms in waits_ms], "full": full}

    def advance(self, policies: list[TreePolicy]) -> tuple[list[tuple[int, int]], list[int]]:
        """Advances the retention clock. Returns each tree with the time until work is due, and the full trees."""
        now = self._policies.clock_ms()
        policies = self._with_pins(policies, now)
        self._gate.history.advance(policies, now)
        waits_ms = [(policy.tree, self._due_ms(policy, now) - now) for policy in policies]
        return waits_ms, [policy.tree for policy in policies if _excess(policy) > 0]

    def changed(self, old: TreePolicy, new: TreePolicy) -> None:
        """Starts the restorable period for existing files if the new policy deletes files sooner than the old one."""
        is_sooner = old.archive or not old.life_ms or new.life_ms < old.life_ms
        if self._policies.is_level_7 and new.life_ms and not new.archive and is_sooner:
            self._rows(
                "INSERT OR REPLACE INTO expiry_grace VALUES (?,?,?)",
                new.tree,
                self._state.index,
                self._policies.clock_ms() + RESTORABLE_MS,
            )

    def evict(self, command: TrashEvict) -> dict[str, Any]:
        """Purges trash early. The leader chose it from an earlier state (eviction.py), so it is checked again here."""
        if (policy := self._policies.get(command.tree)) is None:
            return {}
        now = self._policies.clock_ms()
        excess = _excess(*self._with_pins([policy], now))
        for version in command.versions[:FILES_AT_ONCE]:
            for (size,) in (
                self._rows(
                    "SELECT size FROM kept WHERE version = ? AND +tree = ? AND +file = 0 AND gone_ms <= ?",
                    version,
                    policy.tree,
                    now,
                )
                if excess > 0
                else ()
            ):
                excess -= size
                self._gate.purge(policy, version, is_early=True)
        return {}

    def drop(self, command: KeptDrop) -> dict[str, Any]:
        """Removes the entry of lost content. Under a hold or write-once, even that entry is evidence and stays."""
        version = command.version
        content = command.content
        rows = self._rows(
            "SELECT tree, path, digest FROM kept WHERE version = ? AND size = ? AND ids = ?",
            version,
            content.size,
            content.ids,
        )
        if not rows or (policy := self._policies.get(rows[0][0])) is None:
            raise Refuse(Code.NOT_FOUND, no_version(version))
        _, path, digest = rows[0]
        check_kept(self._policies, version, self._state.now_ms)
        self._policies.delete_kept(policy.tree, version, content.size)
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=policy.path + path,
            size=content.size,
            digest=digest,
            outcome=f"dropped lost version {version}",
        )
        return {"path": policy.path + path}

    def step(self, command: RetentionStep) -> dict[str, Any]:
        """Updates files for a changed policy, purges trash and expires files, each for at most FILES_AT_ONCE files."""
        if (policy := self._policies.get(command.tree)) is None:
            return {}
        now = self._policies.clock_ms()
        (policy,) = self._with_pins([policy], now)
        if _is_over(policy):
            self._forget(policy)
            return {}
        if policy.scanned is not None:
            self._scan(policy, now)
        if self._policies.is_level_13:
            self._gate.minimum_periods.end_due(policy.tree, now, FILES_AT_ONCE)
        if not policy.holds:
            self._purge(policy, now)
        if policy.life_ms:
            has_storage = self._policies.storage_of(policy.tree)
            for file, since, turn in self._rows(
                "SELECT file, since_ms, turn_ms FROM ages WHERE tree = ? AND turn_ms <= ? ORDER BY turn_ms, file "
                "LIMIT ?",
                policy.tree,
                now - policy.life_ms,
                FILES_AT_ONCE,
            ):
                is_private = has_storage and self._gate.path_of(file)[:1] == STORAGE
                if is_private or (policy.holds and self._gate.latest_hold(file)):
                    self._rows("UPDATE ages SET turn_ms = NULL WHERE file = ?", file)
                elif error := self._try_expire(policy, file):
                    self._postpone(policy, file, since, now, error if turn == since else "")
        return {}

    def _with_pins(self, policies: list[TreePolicy], now: int) -> list[TreePolicy]:
        """Counts a restore in progress as a hold on no file, which suspends purging but not expiry."""
        pinned = self._gate.history.pinned([policy.tree for policy in policies], now)
        return [policy._replace(holds=policy.holds + 1) if policy.tree in pinned else policy for policy in policies]

    def _due_ms(self, policy: TreePolicy, now: int) -> int:
        """Returns the earliest time at which work can be due in the tree, including for files that are added later."""
        if policy.scanned is not None or _is_over(policy):
            return now
        ((turn, gone),) = self._rows(
            "SELECT (SELECT min(turn_ms) FROM ages WHERE tree = ?1), "
            "(SELECT min(gone_ms) FROM kept WHERE tree = ?1 AND file = 0)",
            policy.tree,
        )
        is_quiet = policy.default_trash_s and policy.terms == OFF and not policy.holds
        times = [
            now + period for period in (QUIET_MS if is_quiet else TICK_MS, policy.life_ms, policy.trash_ms) if period
        ]
        if turn is not None and policy.life_ms:
            times.append(turn + policy.life_ms)
        if gone is not None and not policy.holds:
            times.append(now if _excess(policy) > 0 and not self._policies.is_level_7 else gone + policy.kept_ms(gone))
            if gone <= policy.former_until_ms:
                times += [later + policy.trash_ms for _, later in self._after_shortening(policy, 1)]
        if gone is not None and policy.trash_ms and self._policies.is_level_13:
            times += [
                until
                for (until,) in self._rows(
                    "SELECT until_ms FROM protected_trash WHERE tree = ? ORDER BY until_ms LIMIT 1", policy.tree
                )
            ]
        return min(times)

    def _scan(self, policy: TreePolicy, now: int) -> None:
        """Updates the ages and versions of the next files for a changed policy.

        The age of a file from before the tree had a policy counts from its ctime, which clients cannot set and which is
        never earlier than the time of publishing.
        """
        rows = self._rows(
            "SELECT id, ctime, version FROM inodes WHERE uid = ? AND version > ? AND version > 0 "
            "AND nlink > 0 ORDER BY version LIMIT ?",
            policy.tree,
            policy.scanned,
            FILES_AT_ONCE,
        )
        for file, ctime, _ in rows:
            self._rows(
                "INSERT INTO ages (file, tree, since_ms, turn_ms) VALUES (?1,?2,?3,?3) "
                "ON CONFLICT (file) DO UPDATE SET turn_ms = since_ms",
                file,
                policy.tree,
                min(now, 1000 * (ctime + 1) + policy.offset_ms),
            )
            self._gate.trim(policy, file)
        self._rows(
            "UPDATE policies SET scanned = ? WHERE tree = ?",
            rows[-1][2] if len(rows) == FILES_AT_ONCE else None,
            policy.tree,
        )

    def _purge(self, policy: TreePolicy, now: int) -> None:
        excess = 0 if self._policies.is_level_7 else _excess(policy)
        for version, gone, size in self._rows(
            "SELECT version, gone_ms, size FROM kept WHERE tree = ? AND file = 0 ORDER BY gone_ms, version LIMIT ?",
            policy.tree,
            FILES_AT_ONCE,
        ):
            is_early = now < gone + policy.kept_ms(gone)
            if (is_early and excess <= 0) or (policy.former_trash_s and gone > policy.former_until_ms):
                break
            excess -= size
            self._gate.purge(policy, version, is_early=is_early)
        for version, gone in self._after_shortening(policy, FILES_AT_ONCE):
            # Protected trash may turn out to be of the former period, once its minimum period is ended.
            if now >= gone + policy.trash_ms and not self._rows(
                "SELECT 1 FROM protected_trash WHERE version = ?", version
            ):
                self._gate.purge(policy, version, is_early=False)

    def _after_shortening(self, policy: TreePolicy, most: int) -> list[Any]:
        """Returns the oldest trash from after the period was shortened. It can be due before older trash."""
        return (
            self._rows(
                "SELECT version, gone_ms FROM kept WHERE tree = ? AND file = 0 AND gone_ms > ? "
                "ORDER BY gone_ms, version LIMIT ?",
                policy.tree,
                policy.former_until_ms,
                most,
            )
            if policy.former_trash_s
            else []
        )

    def _try_expire(self, policy: TreePolicy, file: int) -> str:
        """Deletes or archives a file. Returns "" on success, and otherwise the reason why the file is unchanged."""
        if self._rows("SELECT 1 FROM uploads WHERE file = +? AND file > 0 LIMIT 1", file):
            return "it is being written"
        db = self._state.db
        mark = self._state.mark()
        error = ""
        db.execute("SAVEPOINT expiry")
        try:
            (self._trash_store.archive if policy.archive else self._delete)(policy, file)
        except Refuse as refusal:
            db.execute("ROLLBACK TO expiry")
            self._state.rewind(mark)
            error = str(refusal)
        db.execute("RELEASE expiry")
        return error

    def _delete(self, policy: TreePolicy, file: int) -> None:
        """Removes one name of an expired file. If the file has other names, it remains due."""
        ((parent, name, size, digest),) = self._rows(
            "SELECT parent, name, size, digest FROM dentries JOIN inodes ON id = inode WHERE inode = ? "
            "ORDER BY parent, name LIMIT 1",
            file,
        )
        self._audit.record("retention", path=self._path(policy, file), size=size, digest=digest, outcome="expired")
        is_restorable = self._policies.is_level_7 and bool(
            self._rows(
                "SELECT 1 FROM expiry_grace JOIN ages USING (tree) JOIN inodes ON id = file "
                "WHERE file = ? AND version < changed_at AND since_ms + ? <= until_ms",
                file,
                policy.life_ms,
            )
        )
        if is_restorable and self._policies.is_level_16:
            versions = self._rows("SELECT version FROM kept WHERE file = +? AND file > 0 ORDER BY 1", file)
            self._namespace.unlink(parent, name, file, minimum=AFTER_POLICY_CHANGE)
            self._gate.minimum_periods.begin([version for (version,) in versions], AFTER_POLICY_CHANGE)
        else:
            self._namespace.unlink(parent, name, file, restorable=is_restorable)
        self._namespace.changed(parent)

    def _postpone(self, policy: TreePolicy, file: int, since: int, now: int, reason: str) -> None:
        """Postpones a file's expiry by as long as it has been overdue, so that the intervals double. A non-empty
        `reason` is recorded in the audit log.
        """
        turn = now - policy.life_ms
        pause = max(TICK_MS, min(turn - since, MAX_POSTPONE_MS))
        self._rows("UPDATE ages SET turn_ms = ? WHERE file = ?", turn + pause, file)
        if reason:
            self._audit.record(
                "retention", path=self._path(policy, file), target=policy.archive or None, outcome=f"put off: {reason}"
            )

    def _forget(self, policy: TreePolicy) -> None:
        files = self._rows(
            "SELECT file FROM ages WHERE tree = ? ORDER BY turn_ms, file LIMIT ?", policy.tree, FILES_AT_ONCE
        )
        self._state.db.executemany("DELETE FROM ages WHERE file = ?", files)
        if len(files) < FILES_AT_ONCE:
            self._policies.remove(policy.tree)

    def _path(self, policy: TreePolicy, file: int) -> str:
        return policy.path + path_text(self._gate.path_of(file))


def no_version(version: int) -> str:
    """Returns the error message for a version that is not kept."""
    return f"no version {version} is kept; see raftmft file list --damaged"


def _excess(policy: TreePolicy) -> int:
    """Returns the bytes by which kept content exceeds its limit; the result is negative if it is below the limit.
    Returns 0 if there is no limit, or if a legal hold prevents purging.
    """
    return policy.kept_bytes - policy.limit_bytes if policy.limit_bytes and not policy.holds else 0


def _is_over(policy: TreePolicy) -> bool:
    expects_trash = policy.default_trash_s and not policy.is_removed
    return not policy.holds and not policy.kept_files and policy.terms == OFF and not expects_trash
