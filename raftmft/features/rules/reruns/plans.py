"""Decides what `transfer resend` does. It reads the transfer index and a view of the state, in a thread."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import REMOVED_BY_RESTORE
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.rules.detached import stored
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.reruns.commands import ResentFile
from raftmft.core.rules.reruns.resends import steps_for, unfinished
from raftmft.core.rules.reruns.runs import event_text, is_marker, trigger_of, unfinished_events
from raftmft.core.rules.retries import has_result
from raftmft.core.rules.store import StoredRule, is_batched, kind_of
from raftmft.core.state import Refuse
from raftmft.features.transfers.indexing.batches import BatchMembers
from raftmft.features.transfers.indexing.places import Places, follow_tree
from raftmft.features.transfers.indexing.writer import IndexerState
from raftmft.features.transfers.lineage import Content, Lineage, Stay, downloaded, location_now
from raftmft.features.transfers.model import DOWNLOAD, OK, Transfer, id_text
from raftmft.features.transfers.search import transfer_at
from raftmft.node.config.impact import Impact, some_of
from raftmft.node.config.view import ConfigView
from raftmft.text.display import counted

MAX_COPIES = 16


@dataclass(slots=True)
class ResendPlan:
    """A resend. A download has no `rule`. `handled_at` is the Raft index at which the rule first got the file, or 0.

    `followers` are the rules that came after it, and `corrections` the later uploads to the files' locations. With
    `has_old_correction`, one of these is from before deliveries were recorded. With a `connection`, the rule delivers
    only to that.
    """

    transfer: Transfer
    rule: StoredRule | None = None
    files: list[ResentFile] = field(default_factory=list)
    batch: ResentFile | None = None
    handled_at: int = 0
    followers: list[StoredRule] = field(default_factory=list)
    corrections: list[Transfer] = field(default_factory=list)
    has_old_correction: bool = False
    is_recalled: bool = False
    connection: str = ""
    impact: Impact = field(default_factory=Impact)

    @property
    def rule_name(self) -> str:
        """The name of the rule, or ""."""
        return self.rule.name if self.rule else ""


class Planner:
    """Plans the resend of the transfer with the key `no`. Its methods raise Refuse."""

    def __init__(self, db: sqlite3.Connection, view: ConfigView, no: int) -> None:
        self._db = db
        self._view = view
        self._no = no
        self._batches = BatchMembers(db)
        state, settings, _, audit = view.context
        self._rules = RuleRegistry(state, settings, view.fs.namespace.profiles, audit).all
        self._plan = ResendPlan(transfer_at(db, no))

    def plan(self, name: str, connection: str = "") -> ResendPlan:
        """Returns the plan for a rule or, without a name, for the one that has handled the file."""
        plan = self._plan
        plan.connection = connection
        transfer = self._plan.transfer
        if transfer.result != OK:
            state = f"has failed ({transfer.reason})" if transfer.reason else f"is {transfer.result}"
            raise Refuse(
                Code.CONFLICT,
                f"transfer {transfer.id} {state}, and only a completed transfer can be sent "
                f"again; see raftmft transfer show {transfer.id}",
            )
        if transfer.kind == DOWNLOAD and (name or connection):
            raise Refuse(Code.INVALID, f"transfer {transfer.id} is a download; omit the rule, or give the upload's ID")
        if transfer.kind == DOWNLOAD:
            self._plan_download(transfer)
            return plan
        lineage = Lineage(self._db, self._no)
        name = name or self._only_rule(lineage)
        if (rule := self._rules.get(name)) is None:
            raise Refuse(
                Code.NOT_FOUND,
                f"there is no rule {name}{' any more' * (name in lineage.handled)}; choose "
                "one of raftmft rule list with --rule",
            )
        plan.rule = rule
        plan.followers = [
            self._rules[other]
            for other, events in lineage.handled.items()
            if other in self._rules and any(name in stay.chain for _, stay in events)
        ]
        self._check_finished(lineage, {name, *(one.name for one in plan.followers if not is_batched(one.spec))})
        if connection:
            self._check_connection(rule)
        events = lineage.handled.get(name, [])
        plan.handled_at = events[0][1].raft_index if events else 0
        if is_batched(rule.spec):
            self._plan_batch(rule, list({stay.location: event for event, stay in events}.values()))
        elif events and self._batches.of(events[0][0], 1) and not events[0][1].content.size:
            raise Refuse(
                Code.CONFLICT,
                f"this may be the marker of a batch, and rule {name} no longer has batches; "
                "restore that setting, or use raftmft rule run",
            )
        else:
            stays = [stay for _, stay in events] or [lineage.stay_at(transfer.location) or lineage.first]
            # Only a rule makes several files of one upload. A client's further events are those of its renames.
            stays = list({stay.location: stay for stay in stays}.values()) if stays[0].chain else stays[:1]
            plan.files = [self._file(lineage, stay) for stay in stays]
        for upload in sorted({one.key for one in plan.files}):
            self._warn_of_recalls(upload)
        plan.impact.warnings += [
            f"It was already sent again at {iso(time_ms)} by {actor}." for time_ms, actor in lineage.resends[-1:]
        ]
        coverage = IndexerState.load(self._db)
        plan.has_old_correction = any(coverage.precedes_delivery_records(one.record_index) for one in plan.corrections)
        return plan

    def _only_rule(self, lineage: Lineage) -> str:
        """A chained rule is no choice, because it follows its predecessor again, unless it has batches."""
        names = [
            name
            for name, events in lineage.handled.items()
            if (name not in self._rules or trigger_of(self._rules[name]))
            and (not events[0][1].chain or self._batches.of(events[0][0], 1))
        ]
        if connection := self._plan.connection:
            names = [
                name for name in lineage.handled if name in self._rules and steps_for(self._rules[name], connection)
            ]
        # A removed rule may have pushed.
        pushing = [
            name
            for name in lineage.handled
            if name not in self._rules or "push" in map(kind_of, self._rules[name].spec["actions"])
        ]
        if len(pushing) == 1 and pushing[0] in names:
            self._plan.impact.lines += [
                f"Rule {name} does not run, unless you choose it with --rule." for name in names if name not in pushing
            ]
            return pushing[0]
        if len(names) > 1:
            raise Refuse(
                Code.CONFLICT, f"several rules have handled this file ({some_of(names)}); choose one with --rule"
            )
        if names:
            return names[0]
        self._check_finished(lineage, None)
        row = self._db.execute(
            "SELECT idx, ordinal FROM transfers WHERE upload = ? AND result = 'ok' ORDER BY idx DESC LIMIT 1",
            (self._no,),
        ).fetchone()
        raise Refuse(
            Code.CONFLICT,
            f"no rule {connection and f'that pushes to {connection} '}has handled this upload; choose one with --rule"
            + (f", or put the file back by resending its download, transfer {id_text(*row)}" if row else ""),
        )

    def _check_connection(self, rule: StoredRule) -> None:
        """Makes sure that only the plan's connection gets the file, and that this hides no other one's failure."""
        plan = self._plan
        if not (steps := steps_for(rule, plan.connection)):
            raise Refuse(Code.CONFLICT, f"rule {rule.name} does not push to {plan.connection}; choose another rule")
        may_publish = any(
            has_result(action) or (step in steps and kind_of(action) in ("move", "rename"))
            for step, action in enumerate(rule.spec["actions"])
        )
        if plan.followers and may_publish:
            raise Refuse(Code.CONFLICT, f"rule {plan.followers[0].name} may deliver it again too; omit --connection")
        plan.followers = []
        for one in plan.transfer.deliveries:
            if one.rule == rule.name and (others := set(one.pending) - {plan.connection}):
                raise Refuse(Code.CONFLICT, f"it has not reached {some_of(others)} either; omit --connection")

    def _check_finished(self, lineage: Lineage, rules: set[str] | None) -> None:
        """The index knows only the events that have had an attempt, so the others are found by their content."""
        found = [
            (row[1], event_text(*row))
            for event in sorted(lineage.events)
            for row in self._view.rows("SELECT id, rule, state FROM events WHERE id = ? AND state != 'done'", event)
        ]
        for version in (version for content in lineage.contents.values() for version in content.versions):
            found += unfinished_events(self._view.db, version).items()
        for rule, text in found:
            if rules is None or rule in rules:
                raise unfinished(text)

    def _plan_download(self, download: Transfer) -> None:
        key, content = downloaded(self._db, self._no)
        location, is_removed = location_now(self._db, download)
        if is_removed:
            raise Refuse(Code.CONFLICT, f"the home or folder of {location} was removed; upload the file again")
        version = self._find(content, location, "the rule's --restorable period")
        if inode := self._view.retention.trash_store.inode_at(*self._view.fs.browser.locate(location)[1:]):
            there, digest = self._view.rows("SELECT version, digest FROM inodes WHERE id = ?", inode)[0]
            if there == version or (digest and digest == content.digest):
                raise Refuse(Code.CONFLICT, f"the file is still at {location}; it can be downloaded again")
        self._warn_of_recalls(key)
        self._plan.files = [ResentFile(key, version, location, content.size, content.digest, time_ms=download.time_ms)]

    def _warn_of_recalls(self, upload: int) -> None:
        warnings = [
            f"This file was removed from {location} by {actor} at {iso(time_ms)}{reason or ''}. Check that it does "
            "not reach the wrong partner again."
            for location, actor, time_ms, reason in self._db.execute(
                "SELECT coalesce(source, location), user, time, detail FROM steps WHERE owner = ? AND what IN "
                "('recalled', 'redirected', 'hidden') ORDER BY no DESC LIMIT 1",
                (upload,),
            )
        ]
        for location, index, is_removed in self._db.execute(
            "SELECT coalesce(label, '/' || user || path), coalesce(last_idx, idx), EXISTS (SELECT 1 FROM steps WHERE "
            "owner = ?1 AND what = 'discarded' AND instr(detail, ?2)) FROM transfers WHERE no = ?1",
            (upload, REMOVED_BY_RESTORE),
        ):
            if is_removed or Places(self._db, 0).has_gone_back(location, upload, index):
                warnings.append(f"A restore has undone the upload of {location}. Check that it is still wanted.")
        self._plan.impact.warnings += warnings
        self._plan.is_recalled |= bool(warnings)

    def _plan_batch(self, rule: StoredRule, events: list[int]) -> None:
        plan, closed = (
            self._plan,
            {
                event: own
                for event in events
                if (own := self._batches.closing(event)) and self._no in self._batches.of(event)
            },
        )
        if len(closed) != 1:
            raise Refuse(
                Code.CONFLICT,
                f"rule {rule.name} sends whole batches, and this upload was in "
                f"{len(closed) or 'none'} of them; run raftmft rule run on the directory",
            )
        ((event, closing),) = closed.items()
        for lineage in (Lineage(self._db, no) for no in self._batches.of(event)):
            plan.files += [self._file(lineage, stay) for stay in lineage.batches.get(event, {}).values()]
        markers = sum(is_marker(rule, one.location, one.size) for one in plan.files)
        if len(plan.files) - markers != closing.files or markers > 1:
            raise Refuse(
                Code.CONFLICT,
                f"batch {event} had {counted(closing.files, 'file')}, which the transfer index "
                "or the rule's marker no longer matches; run raftmft rule run on the directory",
            )
        plan.files.sort(key=lambda one: is_marker(rule, one.location, one.size))
        location = follow_tree(self._db, closing.location, closing.arrival)[0]
        plan.batch = replace(
            plan.files[-1],
            location=location,
            size=0,
            digest="",
            time_ms=closing.time_ms,
            arrival=max(closing.arrival, *(one.arrival for one in plan.files)),
        )

    def _file(self, lineage: Lineage, stay: Stay) -> ResentFile:
        plan = self._plan
        upload = lineage.upload
        content = stay.content
        assert plan.rule is not None
        home = follow_tree(self._db, f"/{stay.user}", stay.arrival)
        for tree, is_removed in {home, follow_tree(self._db, "/" + stay.location.split("/")[1], stay.raft_index)}:
            if not is_removed:
                continue
            if self._view.fs.namespace.sent_names.locate(f"{tree}/_"):
                raise Refuse(
                    Code.CONFLICT,
                    f"{tree} was removed and its name is in use again, so the file might reach "
                    "someone else; run raftmft rule run on a copy of it",
                )
            if (line := f"{tree} was removed, so its limits no longer apply.") not in plan.impact.warnings:
                plan.impact.warnings.append(line)
        arrival = stay.arrival
        if correction := lineage.correction(stay):
            plan.corrections.append(correction)
            arrival = min(arrival, int(correction.id.partition(".")[0]) - 1)
        location, before = (follow_tree(self._db, one, stay.raft_index)[0] for one in (stay.location, stay.before))
        stay = stay._replace(location=location, before=before, user=home[0][1:])
        version = self._find(content, stay.location, "a move to an archive")
        copies = [*content.versions, *lineage.copies[:MAX_COPIES]]
        return ResentFile(
            lineage.no,
            version,
            stay.location,
            content.size,
            content.digest,
            max(arrival, lineage.forced.get(plan.rule.name, 0)),
            stay.time_ms,
            stay.user,
            upload.address,
            upload.protocol,
            stay.before,
            stay.chain,
            tuple(dict.fromkeys(copies))[:MAX_COPIES],
        )

    def _find(self, content: Content, location: str, remedy: str) -> int:
        """Returns a version that has exactly this content."""
        for version in self._candidates(content):
            found = stored(self._view.db, version)
            if found and (found.digest, found.content.size) == (content.digest, content.size):
                return version
        if not content.size:
            return min(content.versions, default=0)
        raise Refuse(
            Code.CONFLICT,
            f"the content of {location} is no longer in a file, a version or the trash; "
            f"{remedy} or a longer trash (raftmft retention set) keeps such files, and a "
            "backup may still have it",
        )

    def _candidates(self, content: Content) -> Iterator[int]:
        yield from content.versions
        for location in sorted(content.locations) if content.digest else ():
            with suppress(Refuse):
                _, tree, names = self._view.fs.browser.locate(location)
                yield from (
                    version
                    for (version,) in self._view.rows(
                        "SELECT version FROM inodes WHERE id = ? UNION ALL SELECT version FROM kept WHERE tree = ? AND "
                        "path = ? AND digest = ?",
                        self._view.retention.trash_store.inode_at(tree, names),
                        tree.uid,
                        path_text(names),
                        content.digest,
                    )
                )
