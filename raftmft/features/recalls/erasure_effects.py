"""Describes what an erasure destroys, and what still has its content afterward."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cached_property

from raftmft.core.as2.messages import MessageStore
from raftmft.core.erasure.marker import ERASED_WITHIN_S
from raftmft.core.names import path_text
from raftmft.core.recalls.queries import AT_ONCE
from raftmft.core.retention.enforcement.removed_trees import former_path
from raftmft.core.rules import holds
from raftmft.features.recalls.effects import Effects, events_text
from raftmft.features.recalls.erasure import kept_items
from raftmft.features.recalls.items import PATH, UNFINISHED
from raftmft.features.recalls.plan import RecallPlan
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.consequences.confirmation import Consequence, ConsequenceKind, Review

MAX_COPIES = 100
"""More are named than in other lists, because the preview cannot be repeated after the erasure."""
_IN = "IN (SELECT value FROM json_each(?))"
_COPIES = (
    f"SELECT {{key}} FROM {{table}} WHERE (size {_IN} AND (hex(ids) {_IN} OR digest {_IN}) OR version {_IN}) AND "
    f"{{key}} NOT {_IN} LIMIT {MAX_COPIES + 1}"
)
_QUARANTINES = """SELECT f.name FROM rules JOIN rule_specs USING (version)
    JOIN folders f ON f.name = json_extract(spec, '$.quarantine')
    WHERE EXISTS (SELECT 1 FROM dentries WHERE parent = f.id)"""


def review_of(plan: RecallPlan) -> Review:
    """Returns what the administrator must confirm. Its token is valid for these very items."""
    what = f"version {plan.request.version} of " if plan.request.version else ""
    text = f"Erases {what}{plan.source.text} permanently. This cannot be undone."
    return Review([Consequence(ConsequenceKind.LOSS, text, (plan.fingerprint,))])


class ErasureEffects(Effects):
    """The preview of an erasure, apart from its deliveries and backups."""

    def impact(self) -> Impact:
        """Returns the preview."""
        plan = self._plan
        if plan.refusal:
            return Impact(refusal=plan.refusal.text)
        impact = Impact()
        if plan.is_only_in_backups:
            impact.warnings.append(f"There is no {plan.source.text}, not even in the trash, so check the spelling.")
        kept = [file for file in self._files if not file.inode]
        for kind, files in (("files", [file for file in self._files if file.inode]), ("kept", kept)):
            impact.lose(kind, Amount(len(files), sum(file.size for file in files)), "Erases")
        if earlier := {file.path for file in kept if not plan.source.contains(file.path)}:
            impact.lines.append(f"That includes what is kept under earlier names: {some_of(earlier)}.")
        if uploads := {item.path for item in plan.of_kind(UNFINISHED)}:
            impact.lines.append(
                f"Erases unfinished and uninspected uploads, and disconnects their senders: {some_of(uploads)}."
            )
        if (
            plan.source.inode
            and not plan.request.version
            and (links := self._links(plan.source.text, [one.inode for one in plan.items]))
        ):
            impact.lines.append(f"No longer available through {some_of(links)}.")
        for removed in self._view.fs.namespace.removed_trees.named(former_path(plan.source.tree_name)):
            if removed.tree != plan.source.tree:
                impact.warnings.append(f"The trash of {removed.path}, which had the same name, is not erased.")
        self._add_events(impact)
        impact.warnings += [*plan.warnings, *self._sessions(), *self._remaining(), *self._elsewhere()]
        impact.lines += [
            f"The content leaves the disks within {ERASED_WITHIN_S // 60} minutes; a stopped member must return first.",
            "Names, sizes and checksums remain in the audit log.",
        ]
        return impact

    def _add_events(self, impact: Impact) -> None:
        items = [item for item in self._plan.items if item.version]
        db = self._view.db
        dropped = {
            one for item in items for one in holds.of_file(db, item.inode, item.version, AT_ONCE, with_held=True)
        }
        lists = [one for item in items for one in self._queries.lists(item.version)]
        impact.count("events", Amount(len(dropped)))
        if dropped:
            impact.warnings.append(f"Drops the unfinished {events_text(dropped)}. A running action may still finish.")
        if started := {one[:2] for one in lists} & dropped:
            impact.warnings.append(f"The other files of {events_text(started)} then need raftmft rule run.")
        if waiting := {one[:2] for one in lists} - dropped:
            impact.warnings.append(
                f"Takes files out of the waiting batch in {events_text(waiting)}, which may then be incomplete."
            )

    @cached_property
    def copies(self) -> list[str]:
        """The other files with the same content. All files of the cluster are read, because no index has it."""
        view = self._view
        files = [file for file in self._files if file.size]
        wanted = (
            [file.size for file in files],
            [ids.hex().upper() for ids, _ in self._contents],
            [digest for _, digest in self._contents if digest],
            [item.version for item in self._plan.of_kind(PATH) if item.version],
        )

        def others(table: str, key: str, erased: list[int]) -> list[int]:
            rows = view.rows(_COPIES.format(table=table, key=key), *map(json.dumps, (*wanted, erased)))
            return [number for (number,) in rows]

        namespace = view.fs.namespace
        copies = []
        for file in others("inodes", "id", [file.inode for file in files]):
            if names := namespace.gate.path_of(file):
                copies.append(view.policies.path_of(namespace.tree_of(file)) + path_text(names))
            elif view.rows("SELECT 1 FROM held WHERE id = ?", file):
                copies.append(f"pending file {file} (raftmft inspection drop {file})")
        kept = others("kept", "version", [file.version for file in files if not file.inode])
        return copies + [f"{item.path} (version {item.version})" for item in kept_items(view, kept)]

    @cached_property
    def _contents(self) -> set[tuple[bytes, str]]:
        """The chunk IDs and the digest of each content that is erased."""
        query = "SELECT ids FROM inodes WHERE id = ? UNION SELECT ids FROM kept WHERE version = ?"
        return {
            (ids, file.digest)
            for file in self._files
            if file.size
            for (ids,) in self._view.rows(query, file.inode, file.version)
        }

    def _elsewhere(self) -> Iterator[str]:
        view = self._view
        if copies := self.copies:
            named = ", ".join(copies[:MAX_COPIES]) + (" and more" if len(copies) > MAX_COPIES else "")
            yield f"These copies keep the content on disk until you erase them too: {named}."
        if quarantines := {f"/:{name}" for (name,) in view.rows(_QUARANTINES)} - {self._plan.source.tree_name}:
            yield f"Uploads to this path that an inspection has refused may be in {some_of(quarantines)}."
        evidence = MessageStore(view.context)
        if messages := {str(one) for ids, digest in self._contents for one in evidence.carrying(ids, digest)}:
            yield (
                f"The evidence of AS2 messages ({some_of(messages)}) keeps the content on disk until it expires, but "
                "exports no longer include it."
            )
