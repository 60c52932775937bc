"""Applies verdicts: an upload is published, left pending, refused or quarantined.

A refusal must be recorded in the audit log, so it is not a Rejection, which would roll the command back. Instead, the
command's value has the key "refused" with the message for the client.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from raftmft.core.audit import kinds
from raftmft.core.audit.kinds import UPLOAD_FAILED, Failure
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import (
    EXPECTED_FILES,
    RELEASE_0_5,
    RELEASE_0_6,
    Handlers,
    TypedHandler,
    TypedHandlers,
    Verdict,
)
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Space, Version, VersionSource, check_space
from raftmft.core.fs.commands import Publish
from raftmft.core.fs.namespace import FILE, Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.publish import Publisher
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.access.permissions import Principal, writer
from raftmft.core.identity.access.rights import WRITE
from raftmft.core.inspection.commands import IN_DOUBT, HeldDecide, HeldVerdict, ScreenedPublish
from raftmft.core.inspection.pending import MAX_PENDING, PendingFile, PendingFiles
from raftmft.core.inspection.scope import Case, InspectionScope
from raftmft.core.names import MAX_NAME_BYTES, bytes_of, text_of
from raftmft.core.outcome import Code
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import PublishValue
from raftmft.text.display import clipped

TOO_LARGE = "the file or its unpacked content exceeds a limit of the scanner"
ENCRYPTED = "the file is encrypted, so the scanner cannot read it"
"""The reason of an inconclusive verdict begins with TOO_LARGE or ENCRYPTED if every attempt would end the same way.
Both are part of the replicated format, and cannot be reworded.
"""


def uninspected() -> Refuse:
    """Returns the refusal for a command that lacks a required verdict. The node reacts by requesting the case again."""
    return Refuse(Code.UNINSPECTED, "the rules of inspection or the file changed meanwhile; try again")


def _lasting_cause(verdict: Verdict) -> str:
    """Returns the part of an inconclusive verdict that a client may see, or "" if another attempt may succeed."""
    return next((cause for cause in (TOO_LARGE, ENCRYPTED) if verdict.reason.startswith(cause)), "")


def _refusal_text(verdict: Verdict) -> str:
    return f"the file is refused: {clipped(verdict.reason)}"


class Inspection:
    """Enforces inspection at CLOSE, and decides on pending files."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        namespace: Namespace,
        partials: Partials,
        uploads: Uploads,
        publisher: Publisher,
        registry: RuleRegistry,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials
        self._uploads = uploads
        self._publisher = publisher
        self._publish: TypedHandler[PublishValue] = publisher.publish
        self._registry = registry
        self._audit = audit
        self._settings = settings
        self._admission = Admission(state, namespace)
        self.scope = InspectionScope(state, namespace, registry)
        self.pending = PendingFiles(state, settings, namespace)
        self.on_release: list[Callable[[int], None]] = []
        """Called with the ID of a pending file before it is published."""
        self.on_refusal: list[Callable[[int, str], None]] = []
        """Called with the ID of a pending file and the reason before it is refused or dropped."""
        self.on_lost: Callable[[dict[str, Any], int], None] = lambda facts, number: None
        """Called with the facts of any file that inspection does not let through, and its ID if it was pending."""
        self.on_renamed: Callable[[tuple[int, bytes], tuple[int, bytes]], None] = lambda source, target: None
        self.may_be_only_copy: Callable[[int], bool] = lambda session: False
        """Says that a session cannot send a file again. Its file stays pending if the inspection is inconclusive."""
        self.handlers: Handlers = {
            ScreenedPublish: self._inspected,
            HeldVerdict: self._judged,
            HeldDecide: self._decided,
        }

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handler of Publish. ScreenedPublish calls the same inner handler."""
        self._publish = inner[Publish]
        return {Publish: self._plain}

    # --- cases, for the node -------------------------------------------------------------------------------------
    def case_of_publish(self, command: Publish) -> Case | None:
        """Returns the case of an upload, limited to the rules whose verdicts the client must wait for. Returns None if
        no rule matches, or if the command would be rejected anyway.
        """
        if not self.scope.is_on:
            return None
        try:
            _, upload, case = self._look(command)
        except Refuse:
            return None
        return self.awaited(command, upload, case) if case.rules else None

    def case_of_pending(self, row: PendingFile) -> Case:
        """Returns the case of a pending file under the current rules, without those that have already accepted it."""
        content = row.publish.manifest
        if self.pending.is_orphan(row):
            return Case([], {"path": text_of(row.name), "file": "", "folder": "", "digest": row.digest}, content)
        with self.pending.as_uploader(row):
            return self.scope.of_upload(row.principal, row.upload, content, row.digest).without(json.loads(row.passed))

    def _look(self, command: Publish) -> tuple[Principal, Upload, Case]:
        principal = writer(self._state, command.session, self._namespace.visitors.check_upload)
        upload = self._uploads.live(command.upload, principal.session)
        return principal, upload, self.scope.of_upload(principal, upload, command.manifest, command.digest)

    def awaited(self, command: Publish, upload: Upload, case: Case) -> Case:
        """Limits a case to the rules whose verdicts the client must wait for.

        Only completely new content can be left pending, because an fsync or an in-place change depends on the currently
        published version.
        """
        if command.goes_on or (upload.file and not upload.truncate) or self.pending.count() >= MAX_PENDING:
            return case
        return case._replace(rules=[rule for rule in case.rules if not rule.spec.get("hold")])

    # --- at CLOSE ------------------------------------------------------------------------------------------------
    def is_postponed(self, command: Publish | ScreenedPublish) -> bool:
        """Returns whether a command reports a scanner's outage, which a resumable upload outlasts."""
        return (
            isinstance(command, ScreenedPublish)
            and self._settings.level >= RELEASE_0_6
            and command.verdict.is_doubt
            and not _lasting_cause(command.verdict)
            and not self.may_be_only_copy(command.session)
        )

    def _plain(self, command: Publish) -> PublishValue:
        if self.scope.is_on and self._look(command)[2].rules:
            raise uninspected()
        return self._publish(command)

    def _inspected(self, screened: ScreenedPublish) -> PublishValue:
        command = Publish(
            screened.session,
            screened.upload,
            screened.manifest,
            screened.placement,
            screened.digest,
            screened.attrs,
            screened.base,
            screened.goes_on,
        )
        principal, upload, case = self._look(command)
        verdict = screened.verdict
        self._publisher.check(command, principal)
        is_kept = verdict.is_doubt and self.may_be_only_copy(command.session) and self.pending.count() < MAX_PENDING
        if verdict.rule and not is_kept:
            if not verdict.is_doubt and self._settings.level >= RELEASE_0_5 and self.may_be_only_copy(command.session):
                with self._attempt(keep=False):  # if the quarantine is full, the job rescues the file
                    self._quarantine(principal, case, verdict)
            self._end(upload)
            return {"refused": self.refuse(principal, case, verdict)}
        left = case.without(verdict.passed)
        if not left.rules:
            self.accept(principal, case, verdict)
            return self._publish(command)
        if not is_kept and self.awaited(command, upload, left).rules:
            raise uninspected()
        with self._attempt(keep=False):  # a dry run, so that the client learns now if publishing would fail
            self._publisher.write(command, principal, upload)
        parent, name = self._namespace.where(upload.file, upload.parent, upload.name) or (upload.parent, upload.name)
        self._end(upload)
        self.pending.add(principal, (parent, name), upload, command, verdict.passed)
        if is_kept:
            self._state.db.execute("UPDATE held SET error = ? WHERE id = ?", (verdict.text, self._state.index))
        self._namespace.fresh.published(principal, self._state.index, name, WRITE)
        undo = self._namespace.fresh.blocks.prepare_undo(principal, upload.opening, (parent, name), 0)
        self._namespace.fresh.blocks.published(
            principal,
            upload.opening,
            (parent, name),
            self._state.index,
            command.manifest.size,
            is_fresh=True,
            undo=undo,
        )
        self.record(
            principal, case, f"{kinds.HELD_AS}{self._state.index} for {', '.join(rule.name for rule in left.rules)}"
        )
        return {}

    def _end(self, upload: Upload) -> None:
        if self._partials.release(upload.id) is not None:
            self._partials.drop(upload.uid, upload.parent, upload.name)
        self._uploads.revoke(upload.id)
        self._uploads.overwrites.ended(
            upload.uid, upload.session, upload.parent, upload.name, is_refused=True, truncates=bool(upload.truncate)
        )

    # --- pending files -------------------------------------------------------------------------------------------
    def _judged(self, command: HeldVerdict) -> dict[str, Any]:
        """Applies the verdict on a pending file. Its upload was acknowledged, so the file stays pending if it cannot be
        published or quarantined.
        """
        row = self._known(command.held)
        verdict = command.verdict
        case = self.case_of_pending(row)
        error = ""
        if row.is_rescued:
            return {}
        if self.pending.is_orphan(row):
            self.drop(row, "dropped: its user or folder was removed")
        elif verdict.is_doubt:
            error = verdict.text
        elif not verdict.rule and case.without(verdict.passed).rules:
            raise uninspected()
        else:
            try:
                with self._attempt(keep=True):
                    if verdict.rule:
                        self._reject(row, _refusal_text(verdict))
                        self._quarantine(row.principal, case, verdict)
                        self._record_failure(row.principal, case, verdict)
                    else:
                        self.accept(row.principal, case, verdict)
                        self._release(row)
            except Refuse as refusal:
                error = refusal.rejection.text
        if error and error != row.error:
            self._state.db.execute("UPDATE held SET error = ? WHERE id = ?", (error, row.id))
            self.record(row.principal, case, f"{kinds.STILL_HELD}{error}")
        return {}

    def _decided(self, command: HeldDecide) -> dict[str, Any]:
        row = self._known(command.held)
        self._audit.admin(f"inspection {'release' if command.release else 'drop'} {row.id}", actor=command.actor)
        if not command.release:
            self.drop(row, f"{kinds.DROPPED_BY}{command.actor}")
        elif row.is_rescued:
            raise Refuse(
                Code.CONFLICT,
                f"a pull job has rescued this file ({row.error}); fix that, and deliver it "
                f"with raftmft job run {text_of(row.name.partition(b'/')[0])}",
            )
        elif self.pending.is_orphan(row):
            raise Refuse(Code.CONFLICT, "its user or folder was removed; drop it")
        else:
            self.record(
                row.principal, self.case_of_pending(row), f"{kinds.RELEASED} without a verdict by {command.actor}"
            )
            self._release(row)
        return {"id": row.id}

    def check_release(self, number: int) -> None:
        """Raises Refuse if the pending file could not currently be published. Changes nothing."""
        with self._attempt(keep=False):
            self.pending.drop(row := self._known(number))
            self._publisher.write(row.publish, row.principal, row.upload, origins.RELEASE)

    def drop(self, row: PendingFile, why: str) -> None:
        """Deletes a pending file, and records the reason in the audit log."""
        self.record(row.principal, self.case_of_pending(row), why)
        self._reject(row, f"the file was {why}")

    def withdraw(self, number: int) -> None:
        """Deletes a pending file at its uploader's request. The caller has checked the rights."""
        self.drop(self._known(number), kinds.REMOVED_WHILE_HELD)

    def _reject(self, row: PendingFile, reason: str) -> None:
        for listener in self.on_refusal:
            listener(row.id, reason)
        if self._settings.level >= RELEASE_0_5 and not reason.endswith(kinds.REMOVED_WHILE_HELD):
            self.on_lost(self.case_of_pending(row).facts, row.id)
        self.pending.drop(row)

    def _release(self, row: PendingFile) -> None:
        for listener in self.on_release:
            listener(row.id)
        with self.pending.as_uploader(row):
            self.pending.drop(row)
            self._publisher.finish(row.publish, row.principal, row.upload, row.id, origins.RELEASE)

    def _known(self, number: int) -> PendingFile:
        if (row := self.pending.get(number)) is None:
            raise Refuse(Code.NOT_FOUND, f"no file is held as {number}; see raftmft inspection list")
        return row

    # --- helpers -------------------------------------------------------------------------------------------------
    def accept(self, principal: Principal, case: Case, verdict: Verdict) -> None:
        """Records in the audit log that all rules of the case have accepted the content, and with which caveat."""
        names = ", ".join(rule.name for rule in case.rules)
        if names and verdict.reason and self._settings.level >= RELEASE_0_6:
            names += f" ({verdict.reason})"
        self.record(
            principal, case, f"{kinds.ACCEPTED} by {names}" if names else f"{kinds.ACCEPTED}: no rule fits it any more"
        )

    def refuse(self, principal: Principal, case: Case, verdict: Verdict) -> str:
        """Records a refusal or an inconclusive result, and quarantines a refused file if its rule says so. Returns the
        message for the waiting client, which does not reveal the details of an inspector's failure.
        """
        self.on_lost(case.facts, 0)
        if verdict.is_doubt:
            self.record(principal, case, f"{kinds.NOT_INSPECTED_BY}{verdict.text}")
            if self._settings.level >= RELEASE_0_6 and (cause := _lasting_cause(verdict)):
                return f"{cause}; it is not accepted, so ask the administrator how to send it"
            return IN_DOUBT
        try:
            self._quarantine(principal, case, verdict)
        except Refuse as refusal:
            self.record(principal, case, f"{kinds.REFUSED_BY}{verdict.text} ({refusal.rejection.text})")
        return _refusal_text(verdict)

    def record(self, principal: Principal, case: Case, outcome: str, target: str | None = None) -> None:
        """Writes an audit record of the kind `inspect`."""
        facts = case.facts
        self._audit.record(
            INSPECT,
            user=principal.user,
            path=facts["path"],
            member=principal.member,
            address=principal.address,
            target=target or (facts["file"] if facts["folder"] else None),
            session=principal.session,
            size=case.content.size,
            digest=facts["digest"],
            outcome=clipped(outcome, 512),
        )

    def _record_failure(self, principal: Principal, case: Case, verdict: Verdict) -> None:
        """Records the refusal of a pending file as a failed upload. No worker reports it, as no client was waiting."""
        if self._settings.level >= EXPECTED_FILES:
            facts = case.facts
            self._audit.record(
                UPLOAD_FAILED,
                user=principal.user,
                path=facts["path"],
                member=principal.member,
                address=principal.address,
                target=facts["file"] if facts["folder"] else None,
                session=principal.session,
                size=case.content.size,
                outcome=Failure("scan result", _refusal_text(verdict)).text,
            )

    def _quarantine(self, principal: Principal, case: Case, verdict: Verdict) -> None:
        """Records a refusal, and stores the content in the rule's quarantine folder if it has one. Raises Refuse,
        without changing anything, if the file cannot be stored there.
        """
        rule = self._registry.all.get(verdict.rule)
        namespace = self._namespace
        if not (folder := rule and rule.spec.get("quarantine")):
            self.record(principal, case, f"{kinds.REFUSED_BY}{verdict.text}")
            return
        name = (f"{self._state.index}-{principal.user}-".encode() + bytes_of(case.facts["name"]))[:MAX_NAME_BYTES]
        try:
            namespace.profiles.catalog.require(FOLDER, str(folder))
            (root,) = self._state.db.execute("SELECT id FROM folders WHERE name = ?", (str(folder),)).fetchone()
            check_space(Space(self._admission.quota(root), case.content.size, 1), origins.QUARANTINE)
            if namespace.lookup(root, name) is not None:
                raise Refuse(Code.EXISTS, f"{text_of(name)} exists")
        except Refuse as refusal:
            raise Refuse(Code.CONFLICT, f"the quarantine does not take it: {refusal.rejection.text}") from None
        self._partials.drop_all(parent=root, name=name)
        version = Version(
            VersionSource(origins.QUARANTINE, principal.user), root, name, case.content, case.facts["digest"]
        )
        namespace.add_name(root, name, self._admission.store(version), FILE)
        namespace.changed(root)
        self.record(principal, case, f"{kinds.QUARANTINED_BY}{verdict.text}", f"/:{folder}/{text_of(name)}")

    @contextmanager
    def _attempt(self, *, keep: bool) -> Iterator[None]:
        """Rolls back the changes of the block if it raises Refuse. Without `keep`, it also rolls back on success."""
        db = self._state.db
        mark = self._state.mark()

        def undo() -> None:
            db.execute("ROLLBACK TO attempt")
            self._state.rewind(mark)
            self._settings.forget()

        db.execute("SAVEPOINT attempt")  # released together with the savepoint of the log entry
        try:
            yield
        except Refuse:
            undo()
            raise
        if not keep:
            undo()
