"""Turns operations into events.

Nearly all events are derived from audit records as they are written. Events and records therefore always agree, and
`raftmft rule test` can evaluate an old record in the same way.

An upload causes one event per rule, when it is complete: not at an fsync, but at the CLOSE that follows. From feature
level 6, uploads.py decides which closes and renames complete an upload.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container
from functools import cached_property
from typing import Any, Protocol

from raftmft.core.audit import kinds
from raftmft.core.audit.log import FIELDS, Subject
from raftmft.core.audit.protocols import protocol_of_refusal
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, Handlers, TypedHandler
from raftmft.core.fs.blocks import Sent
from raftmft.core.fs.commands import BeginUpload, EndUpload, Publish
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.fields import FOLDER, USER
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.names import bytes_of
from raftmft.core.protocols import PULL
from raftmft.core.rules.commands import Happened, RuleRewind
from raftmft.core.rules.departures import Departures
from raftmft.core.rules.events import Events
from raftmft.core.rules.recipients import Recipients
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule
from raftmft.core.rules.selection import FileSelection, is_scoped
from raftmft.core.rules.store import ACTION_FAILED, triggers_of
from raftmft.core.rules.store import SCHEDULE as SCHEDULE
from raftmft.core.rules.uploads import LEVEL_5_SUFFIXES, LINK, RENAME, UploadEvents, is_level_5_finish
from raftmft.core.rules.uploads import UPLOAD as UPLOAD
from raftmft.core.state import Refuse, State
from raftmft.core.values import BeginValue, NoValue, PublishValue
from raftmft.text.display import clipped

DOWNLOAD = "download"
QUOTA = "quota"
EXPIRY = "expiry"
MEMBER_DOWN = "member-down"
BACKUP_FAILED = "backup-failed"
FILE_MISSED = "file-missed"
FILE_LATE = "file-late"
UPLOAD_FAILED = "upload-failed"
LINK_USED = "link-used"
_OF_RECORD = {
    "publish": UPLOAD,
    "read_end": DOWNLOAD,
    "remove": "delete",
    "rename": RENAME,
    "mkdir": "mkdir",
    "login": "login",
    "login_refused": "login-refused",
    kinds.UPLOAD_FAILED: UPLOAD_FAILED,
    kinds.SHARE_LINK: LINK_USED,
}
INSPECT = "inspect"
"""This trigger creates no events; see core/inspection."""
TRIGGERS = (
    *_OF_RECORD.values(),
    INSPECT,
    QUOTA,
    EXPIRY,
    MEMBER_DOWN,
    BACKUP_FAILED,
    FILE_MISSED,
    FILE_LATE,
    ACTION_FAILED,
    SCHEDULE,
)
WITH_FILE = (UPLOAD, DOWNLOAD, RENAME)
NEARLY_FULL_PERCENT = 90
REWOUND = "schedule rewound"
"""The subject whose mark is the time of a rule's last scheduled run before the clock was set back."""


class UploadObserver(Protocol):
    """Follows the same operations as rules do, whether or not a rule exists. See expectations/arrivals.py."""

    def closed(self, facts: Facts, file: int) -> None:
        """A client has closed a file, or inspection has released it."""

    def reopened(self, file: int) -> Facts | None:
        """A file was opened for writing. Returns its facts if `closed` must be called again at the CLOSE."""

    def finished(self, file: int, due_ms: int) -> None:
        """An upload stays provisional until `due_ms`."""

    def renamed(self, facts: Facts, continued: Container[int]) -> None:
        """A client has renamed something. `closed` follows for the `continued` files, which are unfinished uploads."""

    def linked(self, facts: Facts, file: int) -> None:
        """A client has created a hard link to a file."""

    def entered(self, user: str, before: str, after: str) -> list[FileSelection]:
        """Returns what the files of a directory would be matched against if a user moved it."""

    def delivered(self, facts: Facts, file: int) -> None:
        """A rule has copied, written, moved or renamed a file."""

    def downloaded(self, facts: Facts, file: int) -> None:
        """A client has completed a download."""

    def deleted(self, facts: Facts) -> None:
        """A client has deleted a file."""


class Triggers:
    """Creates events for the rules. The audit log calls `recorded` for each new record."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        registry: RuleRegistry,
        events: Events,
        departures: Departures,
        recipients: Recipients,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._registry = registry
        self._events = events
        self._fresh = namespace.fresh
        self.uploads = UploadEvents(state, namespace, registry, events, departures)
        self.recipients = recipients
        self.find_observer: Callable[[], UploadObserver | None] = lambda: None
        self.on_name_left: Callable[[dict[str, Any]], None] = lambda record: None
        self.on_end: Callable[[EndUpload], None] = lambda command: None
        self.on_named: Callable[[dict[str, Any]], None] = lambda record: None
        self.on_scheduled: Callable[[str, int], None] = lambda rule, due_ms: None
        self._synced = 0  # the ID of the upload that is being published without a CLOSE, or 0
        self.handlers: Handlers = {Happened: self.happened, RuleRewind: self._rewind}

    @cached_property
    def observer(self) -> UploadObserver | None:
        """The result of `find_observer`, which is None while nothing but rules needs to follow uploads."""
        return self.find_observer()

    def forget(self) -> None:
        """Clears the cached `observer`."""
        vars(self).pop("observer", None)

    def read(self, record: dict[str, Any]) -> tuple[str, Facts]:
        """Returns the trigger and the facts of an audit record, where "" means no trigger. Records without a client
        address have none, because they describe operations of the cluster itself. Nor do changes of private files.
        """
        kind = record["kind"]
        path = record["path"] or ""
        before = ""
        trigger = LINK if kind == LINK else _OF_RECORD.get(kind, "")
        is_failure = trigger == UPLOAD_FAILED
        if not trigger or not record["address"] or (path and not is_failure and not record["outcome"].startswith("ok")):
            return "", {}
        if kind in (RENAME, LINK):
            path, before = record["target"], path
        if not self._fresh.is_on and trigger == RENAME and is_level_5_finish(before, path):
            trigger = UPLOAD
        elif not self._fresh.is_on and trigger == UPLOAD and path.endswith(LEVEL_5_SUFFIXES):
            return "", {}
        facts = self._registry.facts(
            user=record["user"] or "",
            address=record["address"],
            path=path,
            size=record["size"] or 0,
            file="" if before or not path else record["target"] or "",
        )
        if trigger not in (LINK_USED, UPLOAD_FAILED) and self._namespace.profiles.is_private(facts["file"]):
            return "", facts
        is_refusal = kind == "login_refused"
        detail = (
            record["outcome"] if is_failure or is_refusal else "" if path else (record["target"] or record["outcome"])
        )
        if trigger == LINK_USED:
            detail = record["outcome"].removeprefix("ok: ")
        protocol = protocol_of_refusal(record) if is_refusal else record.get("protocol")  # `rule test` provides it
        facts |= self._registry.protocol_facts(record["session"], protocol)
        if kind == "login" and facts.get("protocol") == PULL:  # a job's session is not a login of its user
            return "", {}
        return trigger, {
            **facts,
            "before": before,
            "digest": record["digest"] or "",
            "member": record["member"] or "",
            "detail": detail,
        }

    def recorded(self, fields: tuple[Any, ...], subject: Subject | None) -> None:
        """Creates the events for a new audit record. The change that it describes has already been applied."""
        if (fields[2] not in _OF_RECORD and fields[2] != LINK) or not (self._registry.exist or self.observer):
            return
        if fields[2] == "login" and not self._registry.has("login"):  # the most frequent record, and it has no file
            return
        record = dict(zip(FIELDS, fields, strict=True))
        self._create_events(record, subject)
        if record["kind"] in ("publish", RENAME):
            self.on_named(record)

    def _create_events(self, record: dict[str, Any], subject: Subject | None) -> None:
        trigger, facts = self.read(record)
        continued = self.uploads.continued(facts, record["session"]) if trigger == RENAME else []
        for sent, _ in continued:  # first, so that a batch does not take the file under its new name
            self._fresh.blocks.on_superseded(sent)
        if record["kind"] in ("remove", RENAME):
            self.on_name_left(record)
        if trigger == _OF_RECORD["remove"] and self._namespace.profiles.catalog.level >= RELEASE_0_6:
            self._events.order.markers.withdraw(facts["user"], facts["file"])
        if trigger in (UPLOAD_FAILED, LINK_USED):  # no file has changed: no quota to check, no order to keep
            for rule in self._registry.matching(trigger, facts):
                self._events.add(rule, trigger, facts)
            return
        if facts and not trigger:  # a private file still counts toward the quota
            self._check_quota(facts)
            if record["kind"] == "publish" and subject is not None:
                self.uploads.on_arrival(facts | {"before": ""}, subject.file)
        if trigger and self._fresh.is_on:
            facts |= {"session": record["session"] or 0, "sequence": (subject and subject.sequence) or record["index"]}
        if trigger == UPLOAD and self._synced:
            self._await_close(self._synced, facts)
        elif trigger == LINK:
            if self._namespace.profiles.catalog.level >= RELEASE_0_5 and (file := self._file(facts, LINK)):
                self.uploads.entered(facts, file)
                if self.observer:
                    self.observer.linked(facts, file)
        elif self._fresh.is_on and trigger == RENAME:
            self._renamed(facts, continued)
        elif self._fresh.is_on and trigger == UPLOAD and subject is not None:
            self._closed(facts, subject.file)
        elif trigger == DOWNLOAD and subject is not None:
            if (content := self._namespace.content(subject.file)) is not None:
                facts["size"] = content[1].size  # a resumed download has read only part of the file
            for rule in self._registry.matching(DOWNLOAD, facts):
                if not self.recipients.objection(rule, facts):
                    self._events.add(rule, DOWNLOAD, facts, subject.file)
            self._check_quota(facts)
            if self.observer:
                self.observer.downloaded(facts, subject.file)
        elif trigger:
            if self.observer and trigger == _OF_RECORD["remove"]:
                self.observer.deleted(facts)
            file = self._file(facts, record["kind"]) if trigger in WITH_FILE and self._registry.has(trigger) else 0
            self.fire(trigger if file or not facts["before"] else RENAME, facts, file)

    def heard_as(self, rule: StoredRule, trigger: str, facts: Facts) -> tuple[str, str]:
        """Returns the trigger that an audit record represents for this rule, and the first condition that does not
        match, or "". This serves `rule test`.
        """
        if INSPECT in rule.spec["on"]:
            return trigger, self._registry.unmet(rule, facts) if trigger == UPLOAD else "on"
        may_enter = trigger in (RENAME, LINK) and is_scoped(rule.spec) and UPLOAD in rule.spec["on"]
        if self._fresh.is_on and (trigger == RENAME or may_enter) and self.uploads.is_arrival(rule, facts):
            trigger = UPLOAD
        if trigger not in rule.spec["on"]:
            return trigger, (may_enter and self.uploads.unmet(rule, facts)) or "on"
        unmet = self.uploads.unmet if self._fresh.is_on and trigger == UPLOAD else self._registry.unmet
        return trigger, unmet(rule, facts)

    def fire(self, trigger: str, facts: Facts, file: int = 0) -> None:
        """Creates an event for each matching rule, and checks the quota trigger."""
        notified = self.uploads.entered(facts, file) if trigger == RENAME and "chain" in facts else ()
        for rule in self._registry.matching(trigger, facts):
            awaits_final_name = trigger == UPLOAD and is_scoped(rule.spec) and self.uploads.unmet(rule, facts)
            if rule.name not in notified and not awaits_final_name:
                self._events.add(rule, trigger, facts, file)
        if self.observer and "chain" in facts and trigger in (UPLOAD, RENAME):  # only an action has a chain
            self.observer.delivered(facts, file)
        self._check_quota(facts)

    def happened(self, command: Happened) -> dict[str, Any]:
        """Applies Happened. A scheduled run is ignored if a later one has already been recorded. The mark 0 means that
        the condition has ended, and creates no event.
        """
        facts = {**self._registry.facts(user=command.user), "detail": clipped(command.detail)}
        rule = self._registry.all.get(command.rule)
        if rule and command.trigger in triggers_of(rule.spec) and not self._registry.unmet(rule, facts):
            is_past = command.trigger == SCHEDULE and command.mark <= self._events.mark(rule.name, command.subject)
            if not is_past and self._events.set_mark(rule.name, command.subject, command.mark) and command.mark:
                self._events.add(rule, command.trigger, facts)
                if command.trigger == SCHEDULE:
                    self.on_scheduled(rule.name, command.mark)
        return {}

    def _rewind(self, command: RuleRewind) -> dict[str, Any]:
        if (rule := self._registry.all.get(command.rule)) is not None:
            subject = f"{SCHEDULE} {rule.version}"
            if (mark := self._events.mark(rule.name, subject)) > command.due_ms:
                self._events.set_mark(rule.name, REWOUND, mark)
                self._events.set_mark(rule.name, subject, command.due_ms)
            self._state.db.execute(
                "UPDATE rules SET since_ms = min(since_ms, ?) WHERE name = ?", (command.due_ms, rule.name)
            )
            self._registry.all.forget()
        return {}

    def beginning(self, handler: TypedHandler[BeginValue]) -> TypedHandler[BeginValue]:
        """Wraps the BeginUpload handler.

        A sender who reopens an empty, fresh upload had not finished it, so its delayed events are withdrawn, and the
        value has "told_at_close". The events are created again if the sender closes the file unchanged.
        """

        def begin(command: BeginUpload) -> BeginValue:
            value = handler(command)
            if not (file := value["file"]):
                return value
            fresh = self._fresh.get(file) if self._registry.exist else None
            is_own = fresh is not None and not fresh.size and fresh.uid == session_of(self._state, command.session).uid
            withdrawn = self._events.withdraw(file) if is_own else []
            observed = self.observer.reopened(file) if self.observer else None
            if not (facts := withdrawn[0].facts if withdrawn else observed):
                return value
            self._await_close(value["upload"], {**facts, "rules": [event.rule for event in withdrawn]})
            return value | {"told_at_close": True}

        return begin

    def publishing(self, handler: TypedHandler[PublishValue]) -> TypedHandler[PublishValue]:
        """Wraps the Publish handler, to defer the upload event of a file that stays open. The value then has
        "told_at_close", which means that the later CLOSE must be committed even if nothing more is written.
        """

        def publish(command: Publish) -> PublishValue:
            self._synced = command.upload if command.goes_on and (self._registry.has(UPLOAD) or self.observer) else 0
            try:
                value = handler(command)
                return value | {"told_at_close": True} if self._synced else value
            finally:
                self._synced = 0

        return publish

    def ending(self, handler: TypedHandler[NoValue]) -> TypedHandler[NoValue]:
        """Wraps the EndUpload handler. Without `keep`, the command is a CLOSE, and creates any deferred events."""

        def end(command: EndUpload) -> NoValue:
            if (
                (self._registry.exist or self.observer)
                and not command.keep
                and (
                    row := self._state.db.execute(
                        "SELECT facts, (SELECT id FROM inodes WHERE id = u.file AND version = u.base) FROM unclosed "
                        "JOIN uploads u ON u.id = upload WHERE upload = ?",
                        (command.upload,),
                    ).fetchone()
                )
            ):
                blocks = self._fresh.blocks
                if blocks.follows_all and (sent := blocks.of_file(row[1] or 0)) is not None:
                    blocks.restart(sent)
                if self._fresh.is_on:
                    self._closed(json.loads(row[0]), row[1] or 0)
                else:
                    self.fire(UPLOAD, json.loads(row[0]), row[1] or 0)
            self.on_end(command)
            return handler(command)

        return end

    def _await_close(self, upload: int, facts: Facts) -> None:
        self._state.db.execute(
            "INSERT OR REPLACE INTO unclosed VALUES (?,?)", (upload, json.dumps(facts, sort_keys=True))
        )

    def _renamed(self, facts: Facts, continued: list[tuple[Sent, Facts]]) -> None:
        """Handles a client's rename. The unfinished uploads that it moves count as closed under their new names."""
        files = {sent.file: after for sent, after in continued}
        self.uploads.renamed(facts, files)
        if self.observer:
            self.observer.renamed(facts, files)
        for sent, after in continued:
            self._fresh.blocks.restart(sent._replace(is_renamed=1))
            self._closed(facts | after, sent.file)
        self._check_quota(facts)

    def _closed(self, facts: Facts, file: int) -> None:
        facts = self.uploads.on_arrival(facts, file)
        self.uploads.closed(facts, file)
        if self.observer:
            self.observer.closed(facts, file)
        self._check_quota(facts)

    def _file(self, facts: Facts, kind: str) -> int:
        """Returns the inode of the file that an audit record describes, or 0 if it is not a file or has been replaced.
        For a rename, it also adds the file's size and digest to the facts.
        """
        db = self._state.db
        select = "SELECT id, size, digest FROM inodes WHERE version > 0 AND"
        try:
            row = (
                db.execute(f"{select} version = ?", (self._state.index,))
                if kind == "publish"
                else db.execute(
                    f"{select} id = ?",
                    (
                        self._namespace.find(
                            facts["user"], tuple(bytes_of(facts["path"]).split(b"/")[1:]), follow=False
                        ).inode,
                    ),
                )
            ).fetchone()
        except Refuse:
            return 0
        if row is not None and kind in (RENAME, LINK):
            facts["size"], facts["digest"] = row[1:]
        # The file of an incomplete download must not be deleted or moved by a rule.
        return row[0] if row is not None and row[2] == facts["digest"] and row[1] <= facts["size"] else 0

    def _check_quota(self, facts: Facts) -> None:
        """Creates quota events when the file's tree reaches NEARLY_FULL_PERCENT. They are not repeated until its usage
        has dropped below that mark.
        """
        if not facts["file"] or not self._registry.has(QUOTA):
            return
        catalog = self._namespace.profiles.catalog
        tree = facts["file"].split("/")[1]
        kind, name = (FOLDER, tree[1:]) if facts["folder"] else (USER, tree)
        if (terms := catalog.show(kind, name)) is None:
            return
        (files, size), most_files, most_bytes = catalog.stored(kind, name), terms["max_files"], terms["quota_bytes"]
        percent = max(most_files and 100 * files // most_files, most_bytes and 100 * size // most_bytes)
        subject = f"{QUOTA} {tree}"
        is_full = percent >= NEARLY_FULL_PERCENT
        for rule in self._registry.matching(QUOTA, facts) if is_full else self._registry.marked(QUOTA, subject):
            if self._events.set_mark(rule.name, subject, int(is_full)) and is_full:
                self._events.add(rule, QUOTA, {**facts, "detail": f"the {kind} {name} is {percent} % full"})
