"""Records which rules have had each version of a file, so that only a resend delivers it again. Requires level 16.

An upload is a new version, whatever its content. A restore or `file move` passes the records of the old version on.
Triggers delete the records with the last file, previous version or trash entry that has their version (tables.py), so
they have no horizon. A record's `key` names a rule, or a destination that other rules may share.

A record without an event says that the version *may* have been delivered: its event was dropped halfway, or its key is
ANY_RULE or OLD. Version 0 has the rules that had run below level 16, and as `event` the last Raft index of a version at
that time. A negative version is the ID of an upload or a pending file.
"""

from __future__ import annotations

import re
from functools import lru_cache

from raftmft.core.command import RELEASE_0_7
from raftmft.core.rules.corrections.deliveries import place_of
from raftmft.core.rules.corrections.reuploads import LATER, RETRIED, Reuploads
from raftmft.core.rules.corrections.skips import Skips
from raftmft.core.rules.detached import REQUEST
from raftmft.core.rules.event import ASK_RECEIVER, UNKNOWN
from raftmft.core.rules.events import FAILED, Event
from raftmft.core.rules.file_lists import work_of
from raftmft.core.rules.holds import DOUBT, RESTORED_INDEX
from raftmft.core.rules.registry import Facts, StoredRule
from raftmft.core.rules.store import kind_of
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context

DELIVERED = "it was already delivered"
ANY_RULE = "any rule"
OLD = "old"
"""The key for the copy of a version from below feature level 16."""
_BY_PATH = re.compile(r"\{\{\s*(folder|path|file)\b")


@lru_cache(maxsize=1024)
def _keys(name: str, *lines: str) -> list[tuple[str, bool]]:
    """Returns a rule's keys, each with whether the destination depends on the file's path. Its name is the first."""
    work = [one for one in map(work_of, lines) if "delete" not in one]
    destinations = [[one] for one in work if "push" in one] or [work]
    keys = [(place_of(one).hex(), bool(_BY_PATH.search(str(one)))) for one in destinations if one]
    return [(f"rule {name}", any(is_by_path for _, is_by_path in keys)), *keys] if keys else []


class Repeats:
    """Keeps the records, and applies them to new events."""

    def __init__(self, context: Context, rules: RulesDomain, skips: Skips) -> None:
        self._state = context.state
        self._settings = context.settings
        self._registry = rules.registry
        self._events = rules.events
        self._holds = rules.holds
        self._skips = skips
        self.reuploads = Reuploads(context, rules, skips, self._record)
        self._on_end = rules.events.on_end
        rules.events.on_end = self._ended
        rules.events.screen = self._screen
        rules.events.on_queued = self._queued
        rules.events.on_version = self._moved

    def check(self, rule: StoredRule, version: int, before: int = 1 << 62) -> str:
        """Returns DELIVERED, or why the rule may have delivered a version, or "". Events from the Raft index `before`
        on do not count.
        """
        if self._settings.level < RELEASE_0_7:
            return ""
        db = self._state.db
        keys = {key for key, _ in self._keys(rule.name, rule.version)}
        records = db.execute("SELECT key, event FROM delivered_versions WHERE version = ?", (version,)).fetchall()
        if any(key in keys and number and self._counts(number, before) for key, number in records):
            return DELIVERED
        doubts = {key for key, number in records if not number}
        if doubts & keys:
            return "a dropped event may have delivered the file"
        old = db.execute(
            "SELECT event FROM delivered_versions WHERE version = 0 AND key = 'rule ' || ?", (rule.name,)
        ).fetchone()
        if keys and old and (version <= old[0] or OLD in doubts):
            return "the file is older than the records of deliveries"
        is_restored = ANY_RULE in doubts or version <= self._settings.get(RESTORED_INDEX, 0)
        return "the file may have been delivered before a restore from a backup" if keys and is_restored else ""

    def _keys(self, name: str, version: int) -> list[tuple[str, bool]]:
        actions = self._registry.spec_of(version)["actions"]
        return _keys(name, *(action["line"] for action in actions if kind_of(action)))

    def _counts(self, number: int, before: int) -> bool:
        """Returns whether a recorded event has delivered its file, or is going to."""
        if (event := self._events.get(number)) is None:
            return True
        return event.facts["index"] < before and (event.state != FAILED or self._may_have_delivered(event))

    def _pushes(self, event: Event) -> set[int]:
        """Returns the event's steps that push, counted from 1."""
        actions = self._registry.spec_of(event.version)["actions"]
        return {step for step, action in enumerate(actions, 1) if kind_of(action) == "push"}

    def _may_have_delivered(self, event: Event) -> bool:
        is_unconfirmed = event.hold == UNKNOWN or event.awaits or self._holds.may_have_arrived(event)
        return bool(is_unconfirmed) or min(self._pushes(event), default=1) <= event.step + bool(event.files_done)

    # --- apply ---------------------------------------------------------------------------------------------------
    def inherit(self, old: int, new: int, is_moved: bool = False) -> None:
        """Passes the records of a version on to its copy. `old` is 0 if the content comes from a backup.

        If the file `is_moved` to its right place, a destination that depends on the path has not received it.
        """
        if old:
            self._change(
                "INSERT OR IGNORE INTO delivered_versions SELECT ?2, key, event, is_by_path FROM delivered_versions "
                "WHERE version = ?1 AND NOT (?3 AND is_by_path) UNION ALL SELECT ?2, ?4, 0, 0 WHERE "
                "min(?1, coalesce((SELECT at FROM kept WHERE version = ?1), ?1)) <= "
                "(SELECT event FROM delivered_versions WHERE version = 0)",
                *(old, new, is_moved, OLD),
            )
        elif self._registry.exist:
            self.doubt(new)

    def doubt(self, version: int) -> None:
        """Records that any rule may have delivered a version."""
        self._change("INSERT OR IGNORE INTO delivered_versions VALUES (?,?,0,0)", version, ANY_RULE)

    def released(self, pending: int) -> None:
        """Passes the records of a pending file on to the version that this entry is about to publish."""
        self._change("UPDATE delivered_versions SET version = ? WHERE version = ?", self._state.index, -pending)

    def upload_ended(self, upload: int) -> None:
        """Passes an upload's records on to this entry's version or pending file, and deletes those of failed ones."""
        if self._change(
            "UPDATE delivered_versions SET version = iif(EXISTS (SELECT 1 FROM inodes WHERE version = ?1 AND "
            "version > 0), ?1, -?1) WHERE version = ?2",
            *(self._state.index, upload),
        ):
            self._change(
                "DELETE FROM delivered_versions WHERE version < 0 AND -version != ? AND -version NOT IN "
                "(SELECT id FROM uploads) AND -version NOT IN (SELECT id FROM held)",
                self._state.index,
            )

    def _change(self, statement: str, *values: object) -> int:
        return self._state.db.execute(statement, values).rowcount if self._settings.level >= RELEASE_0_7 else 0

    def _screen(self, rule: StoredRule, facts: Facts, file: int) -> Facts | None:
        """Returns the facts of a new event, or None for a restored file that the rule has delivered."""
        index = self._state.index
        facts = {name: value for name, value in facts.items() if name not in (DOUBT, LATER, RETRIED)}
        row = self._state.db.execute("SELECT version FROM inodes WHERE id = ?", (file,)).fetchone()
        is_checked = row and "chain" not in facts and (row[0] == index or REQUEST in facts)
        if not is_checked or not (verdict := self.check(rule, row[0], index)):
            return facts
        return None if verdict == DELIVERED else facts | {DOUBT: verdict}

    def _queued(self, number: int) -> None:
        """Records the files of a new event or of a batch that starts, and holds it if one may have been delivered."""
        if self._settings.level < RELEASE_0_7 or (event := self._events.get(number)) is None:
            return
        self._record(event, number)
        (listed,) = self._state.db.execute(
            f"SELECT max(json_extract(facts, '$.{DOUBT}')) FROM event_files WHERE event = ? AND step = 0", (number,)
        ).fetchone()
        if doubt := event.facts.get(DOUBT, listed):
            self._holds.hold(event, UNKNOWN, f"the outcome is unknown, because {doubt}; {ASK_RECEIVER}")
        else:
            self.reuploads.arrived(event)

    def _moved(self, event: Event, version: int) -> None:
        """Gives an event the destinations of another version of its rule. It keeps those that it may have reached."""
        if event.facts["event"] in ("upload", "rename") and self._settings.level >= RELEASE_0_7:
            if not self._may_have_delivered(event):
                self._change("DELETE FROM delivered_versions WHERE event = ? AND version", event.id)
            self._record(event._replace(version=version), event.id)

    def _record(self, event: Event, number: int) -> None:
        """Records that the event with this ID delivers the files of `event`."""
        for key, is_by_path in self._keys(event.rule, event.version):
            self._change(
                "INSERT OR IGNORE INTO delivered_versions SELECT file_version, ?2, ?3, ?4 FROM (SELECT ?5 AS "
                "file_version UNION ALL SELECT file_version FROM event_files WHERE event = ?1 AND step = 0) "
                "WHERE file_version > 0",
                *(event.id, key, number, is_by_path, event.file_version),
            )

    def _ended(self, event: Event, is_done: bool) -> None:
        """Withdraws the records of an event that has not delivered its files."""
        self._on_end(event, is_done)
        if self._settings.level < RELEASE_0_7 or event.facts["event"] not in ("upload", "rename"):
            return
        if is_done:
            self.reuploads.delivered(event)
            skipped = self._skips.undelivered_steps(event.id)
            if not (skipped and self._pushes(event).issubset(skipped)):
                return
        elif self._may_have_delivered(event):
            self._change("UPDATE OR IGNORE delivered_versions SET event = 0 WHERE event = ? AND version", event.id)
        self._change("DELETE FROM delivered_versions WHERE event = ? AND version", event.id)
