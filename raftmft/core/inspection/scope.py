"""Determines which inspection rules apply to an upload, a rename, a link, or a file that a rule delivers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from raftmft.core.fs.moves import MAX_MOVED
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK, Namespace, Resolved
from raftmft.core.fs.uploads import Upload
from raftmft.core.identity.access.fields import REQUEST
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_PATH_BYTES, path_text, text_of
from raftmft.core.rules.registry import (
    SELECTION,
    SIZES,
    Facts,
    RuleRegistry,
    StoredRule,
    sent_names_of,
    with_sent_names,
    without,
)
from raftmft.core.rules.selection import SCOPED, is_scoped, selection_of
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.state import State

MAX_NAMES = 256
"""A file with more names than this is assumed to match every name pattern and every path in its tree."""
MAX_NAMES_WITH_PATHS = 16
"""Applies instead of MAX_NAMES while a rule is scoped, because the path of each name must then be looked up."""
_BELOW = """WITH RECURSIVE below(id, name, parent) AS (SELECT ?, x'', 0 UNION ALL SELECT d.inode, d.name, d.parent
    FROM below JOIN dentries d ON d.parent = below.id LIMIT ?)
    SELECT id, name, kind, size, parent FROM below CROSS JOIN inodes USING (id)"""


class Case(NamedTuple):
    """Content, and the rules that still have to accept it.

    `version` is the file's version if it is already published.
    """

    rules: list[StoredRule]
    facts: Facts
    content: Manifest
    version: int = 0

    def without(self, passed: Collection[int]) -> Case:
        """Returns the case without the rules whose versions are in `passed`."""
        return self._replace(rules=[rule for rule in self.rules if rule.version not in passed])


class InspectionScope:
    """Computes cases, and changes nothing."""

    def __init__(self, state: State, namespace: Namespace, registry: RuleRegistry) -> None:
        self._state = state
        self._namespace = namespace
        self._registry = registry

    @property
    def is_on(self) -> bool:
        """Whether any inspection rule is enabled."""
        return self._registry.has(INSPECT)

    def of_upload(
        self, principal: Principal, upload: Upload, content: Manifest, digest: str, sent_names: Sequence[bytes] = ()
    ) -> Case:
        """Returns the case of an upload. The content will be visible under all names of the file, so the rules for each
        of those names apply. `sent_names` are those of an upload that has not begun yet.
        """
        parent, name = self._namespace.where(upload.file, upload.parent, upload.name) or (upload.parent, upload.name)
        place = self._namespace.place(principal.user, parent, name)
        facts = {**self._facts(principal, place.text, content.size, place.label), "digest": digest}
        if sent_names:
            facts = with_sent_names(facts, sent_names)
        file = upload.file or (self._namespace.lookup(parent, name) or (0,))[0]
        rows = self._state.db.execute(
            "SELECT parent, name FROM dentries WHERE inode = ? LIMIT ?", (file, MAX_NAMES + 1)
        ).fetchall()
        tree = "/" + facts["file"].split("/")[1]
        has_paths = self._registry.has(SCOPED)
        each = [
            *self._aliases(facts),
            *(
                facts
                | {"name": text_of(row[1])}
                | ({"file": tree + path_text((*self._namespace.gate.path_of(row[0]), row[1]))} if has_paths else {})
                for row in rows[: MAX_NAMES_WITH_PATHS if has_paths else None]
                if row != (parent, name)
            ),
        ]
        # A very long path is cut off, so it counts as unknown.
        is_unknown = has_paths and (
            len(rows) > MAX_NAMES_WITH_PATHS or any(len(one["file"].encode()) > MAX_PATH_BYTES for one in each)
        )
        if len(rows) > MAX_NAMES or is_unknown:
            found = {
                rule.name: rule
                for one in self._aliases(facts)
                for rule in self._registry.reaching(INSPECT, one | {"file": "/" + one["file"].split("/")[1]})
                if not self._registry.unmet(without(rule, *SELECTION), one)
            }
        else:
            found = {rule.name: rule for one in each for rule in self._matching(one)}
        return Case([found[one] for one in sorted(found)], facts, content)

    def may_apply(self, principal: Principal, target: Resolved) -> bool:
        """Returns whether a rule matches an upload to this name for some size of the file."""
        return self.is_on and any(
            self._matching(one, *SIZES) for one in self._aliases(self._facts(principal, path_text(target.path), 0))
        )

    def of_move(self, principal: Principal, source: Resolved, target: Resolved) -> Case:
        """Returns the case of a rename or hard link: the rules that match the new name but not the old one."""
        version, content, digest = self._namespace.content(source.inode) or (0, Manifest(0), "")
        before, after = (
            self._facts(principal, path_text(resolved.path), content.size) for resolved in (source, target)
        )
        if source.name == target.name:
            after = with_sent_names(after, sent_names_of(before))
        # Nothing is moved into private storage, and a file that leaves it is inspected like any other.
        pairs = zip(self._aliases(before), self._aliases(after), strict=False)
        rules = list({rule.name: rule for pair in pairs for rule in self._gained_by_move(source, *pair)}.values())
        return Case(rules, {**after, "before": before["path"], "digest": digest}, content, version)

    def _gained_by_move(self, source: Resolved, before: Facts, after: Facts) -> list[StoredRule]:
        rules = self._gained(source.kind, before, after)
        if source.kind == DIRECTORY and (among := self._registry.reaching(INSPECT, after, before)):
            paths = {source.inode: ""}
            has_paths = any(is_scoped(rule.spec) for rule in among)
            for inode, name, kind, size, parent in self.below(source.inode)[1:]:
                path = paths[inode] = f"{paths[parent]}/{text_of(name)}" if has_paths else ""
                own = with_sent_names(
                    {"name": text_of(name), "size": size}, self._namespace.sent_names.of_file(inode, name)
                )
                old, new = (facts | own | {"file": facts["file"] + path} for facts in (before, after))
                if rules := self._gained(kind, old, new, among):
                    break
        return rules

    def of_delivery(self, facts: Facts, content: Manifest, source: Facts | None = None, version: int = 0) -> Case:
        """Returns the case of a file that a rule delivers.

        For content that is copied or moved from `source`, an inspection rule is omitted if it already applied there
        when this `version` was published.
        """
        rules = [
            rule
            for rule in self._matching(facts)
            if source is None or rule.version > version or self._registry.unmet(rule, source)
        ]
        return Case(rules, facts, content)

    def of_symlink(self, principal: Principal, resolved: Resolved) -> list[StoredRule]:
        """Returns the rules that match a new symbolic link. Size conditions are ignored, because the link can later
        point to any content.
        """
        return self._gained(LINK, {}, self._facts(principal, path_text(resolved.path), 0))

    def below(self, directory: int) -> list[tuple[int, bytes, int, int, int]]:
        """Returns (inode, name, kind, size, parent) for a directory and up to MAX_MOVED entries, parents first."""
        return self._state.db.execute(_BELOW, (directory, MAX_MOVED + 1)).fetchall()

    def _gained(
        self, kind: int | None, before: Facts, after: Facts, among: Sequence[StoredRule] = ()
    ) -> list[StoredRule]:
        if kind == LINK:
            # A link to a directory would show files of any name that were stored outside the selection.
            return self._matching(after, *SIZES, among=among) or [
                rule
                for rule in among or self._registry.reaching(INSPECT, after)
                if is_scoped(rule.spec) and selection_of(rule.spec).reaches(self._registry.directory(after))
            ]
        if kind != FILE:
            return []
        return [rule for rule in self._matching(after, among=among) if self._registry.unmet(rule, before)]

    def _aliases(self, facts: Facts) -> list[Facts]:
        """Returns the facts and, for a private file, those that it would have below "/" and below /Sent or /Received in
        its owner's view. Otherwise, sending a file would avoid the rules for those places.
        """
        if not self._namespace.profiles.is_private(facts["file"]):
            return [facts]
        inside = facts["path"].split("/", 2)[-1]
        kind = self._state.db.execute("SELECT kind FROM sendings WHERE id = ?", (inside.partition("/")[0],)).fetchone()
        places = [
            self._registry.facts(user=facts["user"], path=f"{top}/{inside}")
            for top in ("", "/Received" if kind == (REQUEST,) else "/Sent")
        ]
        return [facts, *(facts | {key: place[key] for key in ("path", "file", "folder")} for place in places)]

    def _matching(self, facts: Facts, *ignored: str, among: Sequence[StoredRule] = ()) -> list[StoredRule]:
        return [
            rule
            for rule in among or self._registry.candidates(INSPECT, facts)
            if not self._registry.unmet(without(rule, *ignored), facts)
        ]

    def _facts(self, principal: Principal, path: str, size: int, label: str | None = None) -> Facts:
        return self._registry.facts(
            user=principal.user, address=principal.address, path=path, size=size, file=label or ""
        ) | self._registry.protocol_facts(principal.session)
