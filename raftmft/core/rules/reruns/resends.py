"""Creates the events of `transfer resend`. The node has found the files' facts and contents in the transfer index."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from raftmft.core.audit.kinds import FILE_ADDED, Resent
from raftmft.core.command import RELEASE_0_7, Handlers
from raftmft.core.erasure.exclusions import EXCLUDED, Exclusions, content_key
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Version, VersionSource
from raftmft.core.fs.namespace import FILE_MODE
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.manifest import EMPTY
from raftmft.core.names import bytes_of, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import Provenance
from raftmft.core.retention.trash import TrashStore, recall_of
from raftmft.core.rules import detached, retries
from raftmft.core.rules.batches.store import CLOSED, MARKER_POSITION, OPEN, BatchStore
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.core.rules.destinations.store import target_of_action
from raftmft.core.rules.detached import CONTENT, COPIES, DETACHED, ORIGINAL_TIME, REQUEST, StoredVersion
from raftmft.core.rules.event import ALL_FILES, Event
from raftmft.core.rules.file_lists import MARKER
from raftmft.core.rules.registry import Facts, StoredRule, is_marker, with_sent_names
from raftmft.core.rules.reruns.commands import DownloadResend, ResentFile, SelectionResend, TransferResend
from raftmft.core.rules.reruns.runs import UNFINISHED, Runs, trigger_of, unfinished_events
from raftmft.core.rules.store import kind_of
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

FORCED = "forced"
"""The mark of a rule with the Raft index of its last forced resend."""
_CONTENT_COLUMNS = ("file", "file_version", "tree", "size", "depth", "ids")


def unfinished(description: str) -> Refuse:
    """Returns the refusal for a file that a rule is still working on."""
    return Refuse(Code.CONFLICT, f"{description}; see raftmft event show, and resend after it is done or dropped")


def steps_for(rule: StoredRule, connection: str) -> set[int]:
    """Returns the steps that run to deliver to one connection, or none if the rule does not push to it.

    They are its pushes, the moves that name its file, and the deletions. Conversions run too, but publish nothing.
    """
    actions = list(enumerate(rule.spec["actions"]))
    pushes = {step for step, action in actions if target_of_action(action).name == CONNECTION + connection}
    return pushes and pushes | {
        step
        for step, action in actions
        if kind_of(action) == "delete" or (kind_of(action) in ("move", "rename") and step < max(pushes))
    }


class Resends:
    """Applies TransferResend, SelectionResend and DownloadResend."""

    def __init__(
        self, context: Context, fs: FsDomain, rules: RulesDomain, runs: Runs, trash: TrashStore, batches: BatchStore
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._fs = fs
        self._runs = runs
        self._trash = trash
        self._events = rules.events
        self._batches = batches
        self._exclusions = Exclusions(context.state, context.settings)
        self.handlers: Handlers = {
            TransferResend: self._resend,
            SelectionResend: self._resend,
            DownloadResend: self._put_back,
        }

    def facts(self, file: ResentFile) -> Facts:
        """Returns the facts of a file's new event."""
        facts = self._runs.facts(file.user, file.location, file.size, is_chained=bool(file.chain))
        where = self._state.db.execute(
            "SELECT parent, name FROM inodes CROSS JOIN dentries ON inode = id WHERE version = ? AND version > 0 AND "
            "name = ? ORDER BY parent",
            (file.version, bytes_of(facts["name"])),
        ).fetchone()
        return with_sent_names(facts, self._fs.namespace.sent_names.at(*where) if where else ()) | {
            "digest": file.digest,
            "address": file.address,
            "protocol": file.protocol,
            "before": file.before,
            "arrival": file.arrival,
            ORIGINAL_TIME: file.time_ms,
            COPIES: list(file.copies),
            CONTENT: file.version,
            **({"chain": list(file.chain)} if file.chain else {}),
        }

    def stored(self, file: ResentFile) -> StoredVersion:
        """Returns a file's content. Raises Refuse."""
        if self._fs.namespace.profiles.is_private(file.location):
            raise Refuse(Code.INVALID, "a sent or requested file is private; ask its owner to send it again")
        if self._settings.level >= RELEASE_0_7:
            self.check_not_excluded(file)
        found = detached.stored(self._state.db, file.version)
        if found is not None and found.content.size == file.size:
            return found
        if file.size:
            raise Refuse(Code.CONFLICT, f"the content of {clipped(file.location)} has just been removed; try again")
        return StoredVersion(file.version, file.version, 0, 0, FILE_MODE, file.digest, EMPTY)

    def check_not_excluded(self, file: ResentFile) -> None:
        """Raises Refuse if the file was erased or recalled at its location, or its content is recalled trash."""
        is_excluded = recall_of(self._fs.namespace, file.version) is not None
        with suppress(Refuse):  # Its tree may have been removed.
            _, view, names = self._fs.browser.locate(file.location)
            origin = self._exclusions.origin_of(view.uid)
            found = detached.stored(self._state.db, file.version)
            content = content_key(file.digest, found.content if found else None)
            # A transfer in the millisecond of an exclusion counts as earlier.
            entry = Provenance(origin, path_text(names), file.time_ms - 1, version=file.version, content=content)
            is_excluded = is_excluded or bool(self._exclusions.find(entry))
        if is_excluded:
            raise Refuse(
                Code.CONFLICT,
                f"{clipped(file.location)} is not sent again, because {EXCLUDED}; to send a copy, or a removed file "
                "after raftmft file restore, use raftmft rule run",
            )

    def check_complete(self, file: ResentFile) -> None:
        """Raises Refuse if the content is only the beginning of an upload."""
        row = self._state.db.execute(
            "SELECT id FROM inodes WHERE version = ? AND version > 0", (file.version,)
        ).fetchone()
        if row and self._runs.is_being_uploaded(row[0]):
            raise Refuse(Code.CONFLICT, f"{clipped(file.location)}: {UNFINISHED}; wait for its end")

    def check_free(self, location: str) -> None:
        """Raises Refuse if something is at a location."""
        if self._trash.inode_at(*self._fs.browser.locate(location)[1:]):
            raise Refuse(
                Code.EXISTS,
                f"another file is at {clipped(location)} now; resend this one when that is gone, "
                "or use raftmft file restore --to",
            )

    # --- apply ---------------------------------------------------------------------------------------------------
    def _resend(self, command: TransferResend) -> dict[str, Any]:
        rule = self._runs.rule(command.rule)
        index = self._state.index
        if rule.version != command.rule_version:
            raise Refuse(Code.CONFLICT, f"the rule {rule.name} was changed meanwhile; try again")
        if self._runs.space(rule) < (not command.run if command.batch else len(command.files) + command.left):
            raise Refuse(Code.LIMIT, f"the queue of rule {rule.name} is full; wait, or raise rules.max_queue")
        transfers = (command.transfer,) * len(command.files)
        connection = ""
        if isinstance(command, SelectionResend):
            transfers = command.transfers
            connection = command.connection
        for file, transfer in zip(command.files, transfers, strict=True):
            position = self.stored(file).position
            if not command.run and (other := unfinished_events(self._state.db, position).get(rule.name)):
                raise unfinished(other)
            self._record(command.actor, file, Resent(transfer, rule.name, command.force, file.key))
        if command.force:
            self._events.set_mark(rule.name, FORCED, index)
        common = {
            REQUEST: f"resend of transfer {command.transfer} by {command.actor}",
            "sequence": index,
            **({"arrival": index} if command.force else {}),
        }
        files = [self.facts(file) | common for file in command.files]
        if command.batch:
            event = self._add_to_batch(rule, command, self.facts(command.batch) | common, files)
            if connection and not command.run:
                self._limit(event, rule, connection)
            return {"run": event}
        for facts, transfer in zip(files, transfers, strict=True):
            own = {"session": command.run or index, REQUEST: f"resend of transfer {transfer} by {command.actor}"}
            self._events.add(rule, trigger_of(rule), facts | own, DETACHED)
            if connection and rule.name not in facts.get("chain", ()):
                self._events.route(self._limit(self._settings.get("last_event", 0), rule, connection))
        return {"run": command.run or index}

    def _limit(self, number: int, rule: StoredRule, connection: str) -> Event:
        """Marks the steps of a new event that a connection does not need as finished, so that they are not repeated."""
        event = self._events.get(number)
        assert event is not None, "the queue had space for it"
        needed = steps_for(rule, connection)
        records = [
            record if step in needed else record._replace(files=ALL_FILES)
            for step, record in enumerate(retries.records_now(event, rule.spec))
        ]
        event = event._replace(records=json.dumps(records))
        self._state.db.execute("UPDATE events SET records = ? WHERE id = ?", (event.records, number))
        self._events.states.changed(event, event.state)
        return event

    def _add_to_batch(self, rule: StoredRule, command: TransferResend, own: Facts, files: Sequence[Facts]) -> int:
        """The batch has no directory, so no upload joins it. It has a gap until its last file is added."""
        store = self._batches
        batch = store.get(command.run) if command.run else store.open(rule, 0, own)
        if batch is None or batch.state != OPEN:
            raise Refuse(Code.CONFLICT, f"event {command.run} was closed or dropped meanwhile; drop it and try again")
        event = store.event_of(batch)
        used = batch.used
        size = batch.size
        for given in files:
            facts = given | {"index": self._state.index, "time": self._state.now_ms}
            position = used
            if is_marker(rule.spec, facts):
                facts[MARKER] = True
                position = MARKER_POSITION
            else:
                used = used + 1
                size = size + facts["size"]
            content = dict(zip(_CONTENT_COLUMNS, detached.columns_of(self._state.db, facts), strict=True))
            self._events.files.put(event._replace(facts=facts, item=position, **content), 0)
            store.audit(batch, facts, FILE_ADDED)
        self._events.restate(event, event.facts | own)
        store.update(
            batch, files=used, used=used, recorded=used, size=size, marker=1, state=OPEN if command.left else CLOSED
        )
        store.forget_names(batch)
        if command.left:
            store.add_gap(batch, b"", reason="its resend was interrupted")
        return batch.event

    def _put_back(self, command: DownloadResend) -> dict[str, Any]:
        file = command.file
        found = self.stored(command.file)
        self.check_free(file.location)
        self._fs.namespace.gate.on_copy(file.version, self._state.index)
        _, view, names = self._fs.browser.locate(file.location)
        parent = self._trash.make_directories(view, names[:-1], found.maker)
        self._trash.put_name(
            parent,
            names[-1],
            Admission(self._state, self._fs.namespace).store(
                Version(
                    VersionSource(origins.KEPT_VERSION),
                    view.uid,
                    names[-1],
                    found.content,
                    file.digest,
                    found.maker,
                    found.mode,
                )
            ),
        )
        self._record(command.actor, file, Resent(command.transfer, "", False, file.key))
        return {}

    def _record(self, actor: str, file: ResentFile, resent: Resent) -> None:
        self._audit.record(
            "admin", user=actor or None, path=file.location, target=resent.text, size=file.size, digest=file.digest
        )
