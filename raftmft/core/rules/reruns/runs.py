"""Decides which existing files `rule run` gives to a rule, and creates their events.

The ID of a run serves as the session of its events, which keeps them in order.
"""

from __future__ import annotations

import sqlite3
from typing import Any

from raftmft.core.audit.kinds import RULE_RUN
from raftmft.core.command import Handlers
from raftmft.core.fs.blocks import FRAGMENT, RECEIVING
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.catalog import missing
from raftmft.core.names import path_text
from raftmft.core.options import QUEUE_KEY
from raftmft.core.outcome import Code
from raftmft.core.rules import registry
from raftmft.core.rules.batches.store import BatchStore
from raftmft.core.rules.corrections.deliveries import Deliveries
from raftmft.core.rules.corrections.repeats import DELIVERED, Repeats
from raftmft.core.rules.detached import REQUEST
from raftmft.core.rules.markers import SUFFIXES
from raftmft.core.rules.registry import Facts, StoredRule
from raftmft.core.rules.reruns.commands import RuleRun, RuleRunBegin
from raftmft.core.rules.selection import split
from raftmft.core.rules.store import is_batched
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.rules.uploads import RENAME, UPLOAD
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_FILES = 100
"""The most files in one log entry."""
MAX_RUNS = 100
"""How many runs of a rule can be continued. Each has its position in a mark of the rule."""
_MARKERS = 1 << 56
UNFINISHED = "its upload is not finished"


def trigger_of(rule: StoredRule) -> str:
    """Returns the trigger of a rule's requested events, or "" if it cannot have any."""
    return next((trigger for trigger in (UPLOAD, RENAME) if trigger in rule.spec["on"]), "")


def is_marker(rule: StoredRule, location: str, size: int) -> bool:
    """Returns whether a file is the marker of a batch or, for a rule without batches, looks like one."""
    if is_batched(rule.spec):
        return registry.is_marker(rule.spec, {"name": location.rpartition("/")[2]})
    return not size or location.lower().endswith(SUFFIXES)


def event_text(number: int, rule: str, state: str) -> str:
    """Describes an unfinished event."""
    return f"event {number} of rule {rule} {'has failed' if state == 'failed' else 'is still waiting'}"


def unfinished_events(db: sqlite3.Connection, version: int) -> dict[str, str]:
    """Describes an unfinished event of a file's version for each rule that has one."""
    own = "SELECT id, rule, state FROM events WHERE file_version = ?1 AND state != 'done' AND size"
    return {
        row[1]: event_text(*row)
        for row in db.execute(
            f"{own} > 0 UNION ALL {own} = 0 AND file != 0 "
            "UNION ALL SELECT id, rule, state FROM event_files f CROSS JOIN events ON id = event "
            "WHERE f.file_version = ?1 AND state != 'done' "
            "UNION ALL SELECT id, rule, state FROM event_results r CROSS JOIN events ON id = event "
            "WHERE max(r.file_version, 1) = ?1 ORDER BY 2, 1 DESC",
            (version,),
        )
    }


def _subject(run: int) -> str:
    return f"run {run:016}"


class Runs:
    """Applies RuleRunBegin and RuleRun."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        rules: RulesDomain,
        deliveries: Deliveries,
        repeats: Repeats,
        batches: BatchStore,
    ) -> None:
        self._state, _, self._options, self._audit = context
        self._fs = fs
        self._rules = rules
        self._deliveries = deliveries
        self._repeats = repeats
        self._batches = batches
        self._namespace = fs.namespace
        self._rows = fs.namespace.profiles.catalog.rows
        self.handlers: Handlers = {RuleRunBegin: self._begin, RuleRun: self._run}

    def rule(self, name: str) -> StoredRule:
        """Returns a rule. Raises Refuse unless it can run on request."""
        if (rule := self._rules.registry.all.get(name)) is None:
            raise Refuse(Code.NOT_FOUND, missing("rule", name))
        if not trigger_of(rule):
            raise Refuse(Code.INVALID, f"rule {name} does not run on uploads; choose one with --on upload or rename")
        if not rule.spec["enabled"]:
            raise Refuse(Code.CONFLICT, f"rule {name} is disabled; first run raftmft rule set {name} --enabled")
        return rule

    def check(self, rule: StoredRule, path: str, *, must_exist: bool) -> None:
        """Raises Refuse unless a rule can run on the files at a path."""
        tree, _, names = self._fs.browser.locate(path)
        self._namespace.profiles.check_not_private(tree + path_text(names))
        where = self._namespace.sent_names.locate(tree + path_text(names))
        if must_exist and names and not (where and self._namespace.lookup(*where)):
            raise Refuse(Code.NOT_FOUND, f"there is no file or directory {clipped(path)}; see raftmft file list")
        if rule.spec["networks"] or rule.spec.get("protocols"):
            raise Refuse(
                Code.INVALID,
                f"rule {rule.name} selects by network or protocol, which a stored file does not "
                f"have; use raftmft transfer resend ID --rule {rule.name}",
            )
        if any(tree == f"/:{one.spec.get('quarantine')}" for one in self._rules.registry.on(INSPECT)):
            raise Refuse(Code.INVALID, f"{tree} is a quarantine, whose files were refused; have them uploaded again")

    def position(self, rule: StoredRule, run: int) -> tuple[int, int]:
        """Returns whether the last file that a run has queued is a marker, and its version. Raises Refuse."""
        if not (mark := self._rules.events.mark(rule.name, _subject(run))):
            raise Refuse(Code.NOT_FOUND, f"{run} is not a recent run of rule {rule.name}; omit --resume to start again")
        return divmod(mark, _MARKERS)

    def space(self, rule: StoredRule) -> int:
        """Returns how many more events the rule's queue takes."""
        counts = self._rules.registry.counts(rule.name)
        return int(self._options.get(QUEUE_KEY) - counts["waiting"] - counts["failed"])

    def has_space(self, rule: StoredRule, location: str) -> bool:
        """Returns whether a run may queue a file now. It leaves half of the queue to new uploads."""
        if self.space(rule) > self._options.get(QUEUE_KEY) // 2:
            return True
        where = is_batched(rule.spec) and self._namespace.sent_names.locate(location)
        return bool(where and self._batches.select("parent = ? AND rule = ? AND state = 'open'", where[0], rule.name))

    def is_being_uploaded(self, file: int) -> bool:
        """Returns whether a published file is still open for writing, or is not finished yet."""
        sent = self._namespace.fresh.blocks.of_file(file)
        return self._fs.uploads.is_written(file) or bool(
            sent and (sent.state in (RECEIVING, FRAGMENT) or sent.until_ms > self._state.now_ms)
        )

    def facts(self, user: str, location: str, size: int, *, is_chained: bool = False) -> Facts:
        """Returns the facts of a user's file, with the path at which that user sees it."""
        _, tree, path = location.split("/", 2)
        root = self._namespace.sent_names.locate(f"/{tree}/_")
        profile = None if is_chained else self._namespace.profiles.get(user)
        seen = profile.view.paths(root[0], split(path)) if profile and root else ()
        return self._rules.registry.facts(
            user=user, path=path_text(seen[0]) if seen else f"/{path}", size=size, file=location
        )

    def unmet(self, rule: StoredRule, facts: Facts) -> str:
        """Says which of the rule's conditions a file does not meet, or returns ""."""
        unmet = self._rules.triggers.uploads.unmet(rule, facts)
        if unmet == "upload.temporary_names":
            return f"it has a temporary name, so {UNFINISHED}"
        return unmet and f"it does not meet the condition '{unmet}'"

    def examine(self, rule: StoredRule, location: str, version: int, lacks_data: bool) -> tuple[str, Facts, int]:
        """Returns why a file is skipped or "", its facts, and its inode."""
        if self._namespace.profiles.is_private(location):
            return "it is a sent or requested file, which rules do not take", {}, 0
        where = self._namespace.sent_names.locate(location)
        rows = where and self._rows(
            "SELECT id, size, i.digest, (SELECT name FROM users u WHERE u.uid = iif(i.gid > 0, i.gid, i.uid)) FROM "
            "dentries JOIN inodes i ON id = inode WHERE parent = ? AND name = ? AND version = ?",
            *where,
            version,
        )
        if not where or not rows:
            return "it was changed, moved or deleted meanwhile", {}, 0
        file, size, digest, user = rows[0]
        facts = self.facts(user or "", location, size) | {"digest": digest}
        why = (
            self.unmet(rule, facts)
            or UNFINISHED * self.is_being_uploaded(file)
            or unfinished_events(self._state.db, version).get(rule.name, "")
        )
        record = None if why else self._deliveries.current(location)
        maker = record and record.event and self._rules.events.get(record.event)
        if maker and maker.rule == rule.name and maker.facts["index"] < version:
            why = "the rule itself has written it"
        if not why and self._repeats.check(rule, version) == DELIVERED:
            why = DELIVERED
        if lacks_data and not why:
            why = "it may be the marker of another file in its directory, whose upload or event is not finished"
        return why, facts, file

    # --- apply ---------------------------------------------------------------------------------------------------
    def _begin(self, command: RuleRunBegin) -> dict[str, Any]:
        self._rules.events.set_mark(self.rule(command.rule).name, _subject(self._state.index), 1)
        self._state.db.execute(
            "DELETE FROM rule_marks WHERE rule = ?1 AND subject IN (SELECT subject FROM rule_marks WHERE rule = ?1 AND "
            "subject GLOB 'run [0-9]*' ORDER BY subject DESC LIMIT -1 OFFSET ?2)",
            (command.rule, MAX_RUNS),
        )
        self._audit.admin(clipped(f"{RULE_RUN}{command.rule} {command.path}", 1000), actor=command.actor)
        return {"run": self._state.index}

    def _run(self, command: RuleRun) -> dict[str, Any]:
        rule = self.rule(command.rule)
        skipped = []
        reached = self.position(rule, command.run)
        for location, version, lacks_data in command.files[:MAX_FILES]:
            why, facts, file = self.examine(rule, location, version, lacks_data)
            is_last = not why and is_marker(rule, location, facts["size"])
            if not why and (is_last, version) <= reached:
                why = "this run has already passed it"
            if not why:
                if not self.has_space(rule, location):
                    break
                self._rules.events.set_mark(rule.name, _subject(command.run), is_last * _MARKERS + version)
                self._audit.record(
                    "admin",
                    user=command.actor or None,
                    path=location,
                    size=facts["size"],
                    digest=facts["digest"],
                    target=f"{RULE_RUN}{rule.name}",
                )
                self._rules.events.add(
                    rule,
                    trigger_of(rule),
                    facts
                    | {
                        "before": "",
                        "session": command.run,
                        "sequence": self._state.index,
                        "arrival": self._deliveries.arrival_at(location),
                        REQUEST: f"rule run by {command.actor}",
                    },
                    file,
                )
            skipped.append(why)
        return {"skipped": skipped}
