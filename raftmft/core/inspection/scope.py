"""Determines which inspection rules apply to an upload, a rename, a link, or a file that a rule delivers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from raftmft.core.fs.moves import MAX_MOVED
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK, Namespace, Resolved
from raftmft.core.fs.uploads import Upload
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text, text_of
from raftmft.core.rules.registry import Facts, Rule, RuleRegistry, sent_names_of, with_sent_names
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.rules.uploads import for_any_file
from raftmft.core.state import State

MAX_NAMES = 256
"""A file with more names than this is assumed to match every name pattern."""
_BELOW = """WITH RECURSIVE below(id, name) AS (SELECT ?, x'' UNION ALL SELECT d.inode, d.name FROM below
    JOIN dentries d ON d.parent = below.id LIMIT ?) SELECT id, name, kind, size FROM below JOIN inodes USING (id)"""


class Case(NamedTuple):
    """Content, and the rules that still have to accept it. `version` is the file's version if it is already published.
    """

    rules: list[Rule]
    facts: Facts
    content: Manifest
    version: int = 0

    def without(self, passed: Collection[int]) -> Case:
        """Returns the case without the rules whose versions are in `passed`."""
        return self._replace(rules=[rule for rule in self.rules if rule.version not in passed])


class Scope:
    """Computes cases, and changes nothing. A rule's conditions depend on a file's tree and its last name, but not on
    the directories in between.
    """

    def __init__(self, state: State, namespace: Namespace, registry: RuleRegistry) -> None:
        self._state, self._namespace, self._registry = state, namespace, registry

    @property
    def is_on(self) -> bool:
        """Whether any inspection rule is enabled."""
        return self._registry.has(INSPECT)

    def of_upload(self, principal: Principal, upload: Upload, content: Manifest, digest: str) -> Case:
        """Returns the case of an upload. The content will be visible under all names of the file, so the rules for each
        of those names apply.
        """
        parent, name = self._namespace.where(upload.file, upload.parent, upload.name) or (upload.parent, upload.name)
        place = self._namespace.place(principal.user, parent, name)
        facts = {**self._facts(principal, place.text, content.size, place.label), "digest": digest}
        file = upload.file or (self._namespace.lookup(parent, name) or (0,))[0]
        rows = self._state.db.execute("SELECT name FROM dentries WHERE inode = ? LIMIT ?", (file, MAX_NAMES + 1))
        names = [text_of(one) for one, in rows]
        if len(names) > MAX_NAMES:
            return Case(self._matching(facts, "names"), facts, content)
        found = {rule.name: rule for one in {facts["name"], *names} for rule in self._matching({**facts, "name": one})}
        return Case([found[one] for one in sorted(found)], facts, content)

    def may_apply(self, principal: Principal, target: Resolved) -> bool:
        """Returns whether a rule matches an upload to this name for some size of the file."""
        return self.is_on and bool(self.of_symlink(principal, target))

    def of_move(self, principal: Principal, source: Resolved, target: Resolved) -> Case:
        """Returns the case of a rename or hard link: the rules that match the new name but not the old one."""
        version, content, digest = self._namespace.content(source.inode) or (0, Manifest(0), "")
        before, after = (self._facts(principal, path_text(resolved.path), content.size)
                         for resolved in (source, target))
        if source.name == target.name:
            after = with_sent_names(after, sent_names_of(before))
        rules = self._gained(source.kind, before, after)
        if source.kind == DIRECTORY and source.tree != target.tree:
            among = [rule for rule in self._registry.candidates(INSPECT, after, any_name=True)
                     if not self._registry.unmet(for_any_file(rule), after)]
            for inode, name, kind, size in self.below(source.inode) if among else ():
                own = with_sent_names({"name": text_of(name), "size": size},
                                      self._namespace.sent_names.of_file(inode, name))
                if rules := self._gained(kind, before | own, after | own, among):
                    break
        return Case(rules, {**after, "before": before["path"], "digest": digest}, content, version)

    def of_delivery(self, facts: Facts, content: Manifest, source: Facts | None = None, version: int = 0) -> Case:
        """Returns the case of a file that a rule delivers.

        For content that is copied or moved from `source`, an inspection rule is omitted if it already applied there
        when this `version` was published.
        """
        rules = [rule for rule in self._matching(facts)
                 if source is None or rule.version > version or self._registry.unmet(rule, source)]
        return Case(rules, facts, content)

    def of_symlink(self, principal: Principal, resolved: Resolved) -> list[Rule]:
        """Returns the rules that match a new symbolic link. Size conditions are ignored, because the link can later
        point to any content.
        """
        return self._gained(LINK, {}, self._facts(principal, path_text(resolved.path), 0))

    def below(self, directory: int) -> list[tuple[int, bytes, int, int]]:
        """Returns (inode, name, kind, size) for a directory and everything in it, up to MAX_MOVED + 1 rows."""
        return self._state.db.execute(_BELOW, (directory, MAX_MOVED + 1)).fetchall()

    def _gained(self, kind: int | None, before: Facts, after: Facts, among: Sequence[Rule] = ()) -> list[Rule]:
        if kind == LINK:
            return self._matching(after, "min_bytes", "max_bytes", among=among)
        if kind != FILE:
            return []
        return [rule for rule in self._matching(after, among=among) if self._registry.unmet(rule, before)]

    def _matching(self, facts: Facts, *ignored: str, among: Sequence[Rule] = ()) -> list[Rule]:
        return [rule for rule in among or self._registry.candidates(INSPECT, facts, any_name="names" in ignored)
                if not self._registry.unmet(rule._replace(spec=rule.spec | dict.fromkeys(ignored)), facts)]

    def _facts(self, principal: Principal, path: str, size: int, label: str | None = None) -> Facts:
        return self._registry.facts(user=principal.user, address=principal.address, path=path, size=size,
                                    file=label or "") | self._registry.protocol_facts(principal.session)
