"""Describes what a recall would change, from the replicated state. exposure.py has what it can no longer undo."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote

from raftmft.core.as2.messages import MessageStore
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.names import path_text
from raftmft.core.recalls.queries import RESTORABLE_DAYS, RecallQueries
from raftmft.core.recalls.unrenamed import finished_name
from raftmft.core.retention.enforcement.policies import REMOVED_MARK
from raftmft.core.retention.tables import SYNTHETIC_VERSION
from raftmft.core.retention.trash import recall_of
from raftmft.core.rules import holds
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.triggers import INSPECT, UPLOAD
from raftmft.features.recalls.plan import RecallPlan
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.config.view import ConfigView
from raftmft.text.display import actor_text, counted

MAX_EXAMINED = 1000
"""The number of files whose history, other names and rules are looked up for one preview."""
MAX_KEPT_EXAMINED = 100_000
_KEPT = "SELECT version, tree, file, path, ids, digest FROM kept WHERE"


class Effects:
    """The preview of one plan. Use it in the thread of the view."""

    def __init__(self, view: ConfigView, plan: RecallPlan, now_ms: int) -> None:
        self._view = view
        self._plan = plan
        self._now_ms = now_ms
        self._files = plan.of_kind(FILE)
        self._queries = RecallQueries(view.context.state, view.fs)

    def impact(self) -> Impact:
        """Returns the preview."""
        plan = self._plan
        amount = Amount(len(self._files), sum(file.size for file in self._files))
        impact = Impact(refusal=plan.refusal.text if plan.refusal else "")
        if not plan.refusal:
            impact.count("files", amount)
            impact.lines += self._changes(amount)
            self._add_events(impact)
            if plan.target:
                self._add_destination(impact, plan.target.text)
            elif any(MessageStore(self._view.context).has_body(file.digest) for file in self._files[:MAX_EXAMINED]):
                impact.warnings.append(
                    "The evidence of AS2 messages will no longer include this content. If you need "
                    "it, first run raftmft as2 message export."
                )
        impact.warnings += [*self._sessions(), *self._remaining(), *self._restorable()]
        return impact

    def _changes(self, amount: Amount) -> Iterator[str]:
        plan = self._plan
        if plan.request.version:
            yield f"Hides version {plan.request.version} of {plan.source.text} from all users."
        elif plan.target:
            yield f"Moves {plan.source.text} to {plan.target.text}: {amount.text('files')}."
        else:
            yield f"Removes {plan.source.text}: {amount.text('files')}."
        if amount.number:
            yield (
                f"Only administrators can restore {'it' if amount.number == 1 else 'them'} from the trash of "
                f"{plan.source.tree_name}, for at least {RESTORABLE_DAYS} days."
            )
        if versions := sum(
            self._view.total("kept WHERE file = +? AND file > 0", file.inode).number for file in self._files
        ):
            yield f"Also hides {counted(versions, 'former version')} from users."
        if not plan.request.version and (links := self._links(plan.source.text, [one.inode for one in plan.items])):
            yield f"No longer available through {some_of(links)}."
        if symlinks := [item.path for item in plan.of_kind(LINK)]:
            yield f"Symbolic links stay, with their directories: {some_of(symlinks)}."

    def _sessions(self) -> Iterator[str]:
        readers = {one for file in self._files for one in self._queries.readers(file.inode, file.version)}
        writers = {one for file in self._files for _, one in self._queries.writers(file.inode)}
        for sessions, verb in ((readers, "downloaded"), (writers, "overwritten or copied")):
            if names := {
                actor_text(*row)
                for session in sessions
                for row in self._view.rows(
                    "SELECT u.name, link, email, v.name FROM sessions s JOIN users u USING (uid) LEFT JOIN "
                    "visitor_sessions v ON session = s.id WHERE s.id = ?",
                    session,
                )
            }:
                ending = "" if self._plan.refusal else f" This disconnects {counted(len(sessions), 'session')}."
                yield f"Being {verb} now by {some_of(names)}.{ending}"
        # The end of a read can be reported after that of its session, and only then reaches the transfer index.
        versions = {file.version for file in self._files}
        if names := {
            actor_text(*who)
            for version, *who in self._view.rows(
                "SELECT version, user, link, email, name FROM opens LEFT JOIN visitor_sessions USING (session) WHERE "
                "left_ms > 0"
            )
            if version in versions
        }:
            yield f"Just downloaded, at least in part, by {some_of(names)}."

    def _add_events(self, impact: Impact) -> None:
        own = {one for file in self._files for one in self._queries.stopped_events(file.inode, file.version)}
        if self._queries.holds_events:
            own.update(holds.of_copies(self._view.db, {file.path: file.inode for file in self._files}))
        lists = [one for file in self._files for one in self._queries.lists(file.version) if one[:2] not in own]
        batches = {one[:2] for one in lists if one.position is not None}
        continuing = {one[:2] for one in lists if one.position is None and not self._queries.holds_events}
        if self._plan.request.keep_events:
            continuing |= own | batches
        elif own:
            impact.count("events", Amount(len(own)))
            verb = "Holds" if self._queries.holds_events else "Drops"
            impact.warnings.append(f"{verb} the unfinished {events_text(own)}. A running action may still finish.")
        if batches - continuing:
            impact.warnings.append(
                f"Leaves the waiting batch in {events_text(batches - continuing)}. A batch with a "
                "marker then needs the correct file, or raftmft event close."
            )
        if continuing:
            impact.warnings.append(f"Can still be delivered by {events_text(continuing)}; see raftmft event drop.")

    def _remaining(self) -> Iterator[str]:
        gate = self._view.fs.namespace.gate
        tree = self._plan.source.tree_name
        names = {
            tree + path_text((*gate.path_of(parent), name))
            for file in self._files[:MAX_EXAMINED]
            for parent, name in self._view.rows(
                "SELECT parent, name FROM dentries WHERE inode = ? LIMIT 100", file.inode
            )
        }
        if others := names - {file.path for file in self._files}:
            yield f"Stays available under other names (hard links): {some_of(others)}."

    def _restorable(self) -> Iterator[str]:
        """Names the kept content of other paths: copies in this tree, and what a move has left in other trees."""
        view = self._view
        files = [file for file in self._files[:MAX_EXAMINED] if file.size]
        if not files:
            return
        contents = {file.digest for file in files if file.digest} | {
            ids
            for file in files
            for (ids,) in view.rows(
                "SELECT ids FROM inodes WHERE id = ? UNION SELECT ids FROM kept WHERE version = ?",
                file.inode,
                file.version,
            )
        }
        rows = [
            *(row for file in files for row in view.rows(f"{_KEPT} version = ?", file.version)),
            *view.rows(
                f"{_KEPT} {SYNTHETIC_VERSION} AND at >= ? ORDER BY at LIMIT ?",
                min(file.version for file in files),
                MAX_KEPT_EXAMINED,
            ),
            *view.rows(f"{_KEPT} tree = ? ORDER BY version DESC LIMIT ?", self._plan.source.tree, MAX_KEPT_EXAMINED),
        ]
        paths = {file.path for file in self._files}
        inodes = {file.inode for file in self._files} - {0}
        same = {
            (view.policies.path_of(tree) + path, version)
            for version, tree, file, path, ids, digest in rows
            if (ids in contents or digest in contents)
            and file not in inodes
            and REMOVED_MARK not in view.policies.path_of(tree)
            and not recall_of(view.fs.namespace, version)
        }
        if others := {f"{quote(path)} --version {version}" for path, version in same if path not in paths}:
            yield (
                "Users may still restore the same content from the trash or versions of other paths. To prevent "
                f"that, run raftmft file remove with: {some_of(others)}."
            )

    def _add_destination(self, impact: Impact, to: str) -> None:
        view = self._view
        state, settings, _, audit = self._view.context
        merged = [self._queries.locate(one.to).inode for one in self._plan.of_kind(DIRECTORY)]
        if links := self._links(to, filter(None, merged)):
            impact.warnings.append(f"Becomes available through {some_of(links)}.")
        registry = RuleRegistry(state, settings, view.fs.namespace.profiles, audit)
        rules = set[str]()
        if any(self._plan.source.tree_name == f"/:{rule.spec.get('quarantine')}" for rule in registry.on(INSPECT)):
            impact.warnings.append(f"{self._plan.source.tree_name} is a quarantine, whose files failed inspection.")
        for file in self._files[:MAX_EXAMINED]:
            if finished_name(view.fs.namespace, file.path, file.to):
                impact.lines.append(f"Finishes the upload, so rules and expected files get {file.to}.")
                continue
            senders = view.rows("SELECT name FROM inodes i JOIN users u ON u.uid = gid WHERE i.id = ?", file.inode)
            facts = registry.facts(
                user=senders[0][0] if senders else "", path="/" + file.to.split("/", 2)[2], size=file.size, file=file.to
            )
            rules.update(rule.name for rule in registry.matching(UPLOAD, facts))
        impact.lines += [
            f"Rule {rule} does not run for a move. To run it afterward: raftmft rule run {quote(rule)} {quote(to)}"
            for rule in sorted(rules)
        ]

    def _links(self, path: str, inodes: Iterable[int]) -> set[str]:
        """Names the share links to these inodes, and those to a directory above the path that include it."""
        at = self._queries.locate(path)
        return {
            f"link {link} of {owner}"
            for inode, name in (*zip(at.chain, at.names, strict=False), *((one, None) for one in inodes))
            for link, owner in self._view.rows(
                "SELECT l.id, u.name FROM share_links l JOIN users u USING (uid) WHERE inode = ?1 AND "
                "kind = 'share' AND +l.expires_ms > ?3 AND (?2 IS NULL OR NOT EXISTS (SELECT 1 FROM link_files "
                "WHERE link = l.id) OR EXISTS (SELECT 1 FROM link_files f JOIN dentries d USING (name, inode) "
                "WHERE link = l.id AND parent = ?1 AND f.name = ?2))",
                inode,
                name,
                self._now_ms,
            )
        }


def events_text(events: set[tuple[int, str]]) -> str:
    """Names events, each given with its rule."""
    return some_of(f"event {number} of rule {rule}" for number, rule in events)
