"""Applies administrators' commands for policies and legal holds.

A single administrator can increase protection, but reducing it requires two keepers (keepers.py).
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.browser import FileBrowser
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.uploads import Uploads
from raftmft.core.names import NAME_RULE, path_text, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as c
from raftmft.core.retention.enforcement.policies import FOREVER_S, MAX_VERSIONS, NO_TRASH, OFF, TreePolicy, period_text
from raftmft.core.retention.expiry import Expiry
from raftmft.core.retention.keepers import Keepers
from raftmft.core.retention.pressure import TrashPressure
from raftmft.core.retention.trash import TrashStore
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

MAX_POLICIES = 50_000
MAX_HOLDS = 20_000
MAX_POLICIES_BELOW_13 = 5000
MAX_HOLDS_BELOW_13 = 1000
IS_CONFIGURED = "holds OR expire_s OR versions OR trash_s OR max_kept_bytes OR write_once_s"
"""From feature level 13, a tree that only has trash does not count toward MAX_POLICIES, because rules create those."""


class Retention:
    """The components of retention, and the handlers of all its commands."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        browser: FileBrowser,
        partials: Partials,
        uploads: Uploads,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._locate = browser.locate
        self._audit = audit
        self.policies = namespace.gate.policies
        self._rows = self.policies.rows
        self.keepers = Keepers(state, self.policies, audit)
        self.trash_store = TrashStore(state, namespace, browser, partials, uploads, audit)
        self.expiry = expiry = Expiry(state, namespace, self.trash_store, audit)
        self.pressure = TrashPressure(ClusterSettings(state), namespace.gate)
        self.handlers: Handlers = {
            c.RetentionSet: self._set,
            c.RetentionStep: expiry.step,
            c.RetentionCheck: expiry.check,
            c.HoldAdd: self._hold,
            c.HoldRelease: self._release,
            c.KeepersSet: self.keepers.set,
            c.RequestCancel: self.keepers.cancel,
            c.FileRestore: self.trash_store.restore,
            c.TrashEvict: expiry.evict,
            c.TrashGiveWay: self.pressure.give_way,
            c.KeptDrop: expiry.drop,
        }

    def is_in_use(self) -> bool:
        """Returns whether any tree has a policy."""
        return bool(self._rows("SELECT 1 FROM policies LIMIT 1"))

    def holds(self) -> list[tuple[str, str, str, str, int]]:
        """Returns (name, path, reason, actor, time in ms) for each legal hold, ordered by name."""
        return self._rows("SELECT name, path, reason, actor, time_ms FROM holds ORDER BY name")

    def overdue(self) -> dict[int, int]:
        """Returns, for each tree that has any, the number of files whose expiry has been postponed."""
        return dict(
            self._rows("SELECT tree, count(*) FROM ages INDEXED BY ages_put_off WHERE turn_ms > since_ms GROUP BY tree")
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def _set(self, command: c.RetentionSet) -> dict[str, Any]:
        old = self._policy(*self._whole(command.path))
        given = {term: value for term in OFF if (value := getattr(command, term)) is not None}
        if command.archive:
            given["archive"] = self._archive(old.path, command.archive)
        elif command.expire_s == 0:
            given["archive"] = ""
        is_level_16 = self.policies.is_level_16
        new = old.with_terms(given, self.policies.clock_ms() if is_level_16 else None)._replace(scanned=0)
        _check(new, NO_TRASH if is_level_16 else 0)
        what = (
            f"retention remove {new.path}"
            if new.terms == OFF
            else f"retention set {new.path}: "
            + "; ".join(
                f"{term[:-2]}={period_text(value, 'm')}" if term.endswith("_s") else f"{term}={value}"
                for term, value in new.terms.items()
                if value != old.terms[term] or value
            )
        )
        if new.write_once_s > old.write_once_s:
            self.keepers.require()
        if new.write_once_s >= old.write_once_s:
            self._audit.admin(what, actor=command.actor)
        elif not self.keepers.agree(new.path, what, command.actor):
            return {"done": False}
        if new.terms != old.terms:
            self.keepers.forget(new.path)
        self.policies.put(new)
        self.expiry.changed(old, new)
        self._namespace.gate.history.policy_changed(new)
        return {"done": True}

    def _hold(self, command: c.HoldAdd) -> dict[str, Any]:
        name = command.name
        reason = clipped(command.reason)
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"a hold's name has {NAME_RULE}")
        if self._rows("SELECT 1 FROM holds WHERE name = ?", name):
            raise Refuse(Code.EXISTS, f"there is a hold {name} already; choose another name")
        most = MAX_HOLDS if self.policies.is_level_13 else MAX_HOLDS_BELOW_13
        if self._rows("SELECT count(*) FROM holds")[0][0] >= most:
            raise Refuse(Code.LIMIT, f"there are {most} holds already; hold directories in place of their files")
        tree, view, names = self._locate(command.path)
        resolved = self._namespace.find(view, names)
        path = tree + path_text(resolved.path).rstrip("/")
        if resolved.kind is None:
            raise Refuse(Code.NOT_FOUND, f"there is no {clipped(path)}; see raftmft file list")
        self.keepers.require()
        policy = self._policy(tree, view.uid)
        self.policies.put(policy._replace(holds=policy.holds + 1))
        self._rows(
            "INSERT INTO holds VALUES (?,?,?,?,?,?,?,?)",
            self._state.index,
            name,
            view.uid,
            resolved.inode,
            path,
            reason,
            clipped(command.actor),
            self._state.now_ms,
        )
        self._audit.admin(f"hold add {name} {path}{reason and ': '}{reason}", actor=command.actor)
        return {}

    def _release(self, command: c.HoldRelease) -> dict[str, Any]:
        rows = self._rows("SELECT id, tree FROM holds WHERE name = ?", command.name)
        if not rows:
            raise Refuse(Code.NOT_FOUND, f"there is no hold {clipped(command.name, 64)}; see raftmft hold list")
        hold, tree = rows[0]
        if not self.keepers.agree(f"hold {hold}", f"hold release {command.name}", command.actor):
            return {"done": False}
        self._rows("DELETE FROM holds WHERE id = ?", hold)
        self._rows("UPDATE policies SET holds = holds - 1, scanned = 0 WHERE tree = ?", tree)
        return {"done": True}

    def _policy(self, path: str, tree: int) -> TreePolicy:
        """Returns the tree's policy, or a new, empty one. Raises Refuse(LIMIT) if there are too many policies."""
        policy = self.policies.get(tree)
        is_level_13 = self.policies.is_level_13
        if policy is not None and (not is_level_13 or policy.holds or policy.terms != OFF):
            return policy
        counted, most = (IS_CONFIGURED, MAX_POLICIES) if is_level_13 else ("1", MAX_POLICIES_BELOW_13)
        if self.policies.count() >= most and self._rows(f"SELECT count(*) FROM policies WHERE {counted}")[0][0] >= most:
            raise Refuse(Code.LIMIT, f"{most} homes and folders have a policy or hold already; remove some")
        if policy is not None and not self.policies.is_level_16:
            return policy
        # A default trash may be years old, and the two clocks may have drifted apart since.
        offset_ms = self.policies.clock_ms() - self._state.stamp_ms
        return policy._replace(offset_ms=offset_ms) if policy else TreePolicy(tree, path, offset_ms)

    def _whole(self, where: str) -> tuple[str, int]:
        tree, view, names = self._locate(where)
        if names:
            raise Refuse(Code.INVALID, f"give a whole folder or home, like {tree}; for a part, mount a folder there")
        return tree, view.uid

    def _archive(self, source: str, where: str) -> str:
        path, tree = self._whole(where)
        if tree > 0:
            raise Refuse(Code.INVALID, "an archive is a shared folder, like /:archive; see raftmft folder add")
        at = path
        while at and at != source:
            onward = self._rows("SELECT archive FROM folders JOIN policies ON tree = id WHERE name = ?", at[2:])
            at = onward[0][0] if onward else ""
        if at:
            raise Refuse(Code.INVALID, f"files would come back to {source} from there; choose another archive")
        return path


def _check(policy: TreePolicy, least_trash_s: int) -> None:
    trash_s = 0 if policy.trash_s == least_trash_s else policy.trash_s
    if not all(0 <= period <= FOREVER_S for period in (policy.expire_s, trash_s, policy.write_once_s)):
        raise Refuse(Code.INVALID, "a period is at most 1000 years")
    if not 0 <= policy.versions <= MAX_VERSIONS or policy.max_kept_bytes < 0:
        raise Refuse(Code.INVALID, f"0 to {MAX_VERSIONS} versions are kept, in 0 bytes or more")
    if policy.archive and not policy.expire_s:
        raise Refuse(Code.INVALID, "say when files go to the archive, like --archive-after 30d")
