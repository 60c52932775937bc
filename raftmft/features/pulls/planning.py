"""Decides what to do with each file of a listing. It only reads the state, so runs and dry runs share it."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_7
from raftmft.core.fs.commands import ResumableSpec
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text, text_of
from raftmft.core.protocols import PULL
from raftmft.core.pulls.files import EXISTING, FAILED, HELD, REFUSED, SKIPPED, TAKEN, FileRecord, RemoteFile
from raftmft.core.pulls.jobs import KEEP, MOVE, REPLACE, SKIP, StoredPullJob
from raftmft.core.pulls.records import MAX_PAUSE_MS
from raftmft.core.rules.registry import SIZES, without
from raftmft.core.rules.reruns.runs import is_marker
from raftmft.core.rules.store import is_batched
from raftmft.core.rules.uploads import UPLOAD
from raftmft.core.state import Refuse
from raftmft.features.pulls.directories import Directories
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.selection import PullSelection
from raftmft.features.pulls.survey import PullSurvey, Surveyor, has_same_metadata
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.schedules import is_ahead
from raftmft.text.amounts import duration_text
from raftmft.wire.pull import Offer

EXISTS = "a file with its name exists in the target directory"
AWAITS_INSPECTION = "it awaits its inspection"
KEEPS_CHANGING = "it keeps changing"
TOUCHED = "it has been taken, but has a new ctime, and is taken again if its content differs"
BEFORE_RESTORE = (
    "it was taken before the cluster was restored, so it is left on the server; check the stored copy "
    "and remove it there, or fetch it again with raftmft job forget"
)
LEADING_DOT = "its name begins with a dot, like an unfinished upload, and no pattern such as '.*' in --names selects it"
MAX_OLD_MARKER_S = 86_400
"""A file of this age whose marker is still older is reported. The server's clock may be wrong by hours."""
OLD_MARKER = (
    "its marker is older than the file, so the file is not taken; ask the partner to write the marker last, "
    "or use --stable-for instead of --marker"
)


class Action(StrEnum):
    """What a run does with a file. REMOVE and DONE are for files that were taken earlier."""

    TAKE = "take"
    REMOVE = "remove"
    WAIT = "wait"
    PROBLEM = "problem"
    SKIP = "skip"
    DONE = "done"
    IGNORE = "ignore"


class PullDecision(NamedTuple):
    """With `must_settle`, a file is taken only if a later listing shows it unchanged. `file` has its marker's key.

    A skipped file that `renews` a record is the file of that record, with a new key.
    """

    file: RemoteFile
    action: Action
    reason: str
    must_settle: bool = False
    renews: FileRecord | None = None


class Planner:
    """The decisions for one job. With `retries_at_once`, the pauses after failures do not apply."""

    def __init__(
        self, machine: Machine, job: StoredPullJob, directories: Directories, *, retries_at_once: bool
    ) -> None:
        self._machine = machine
        self._store = machine.pulls
        self._job = job
        self._settings = job.settings
        self.directories = directories
        self._retries_at_once = retries_at_once
        self.selection = PullSelection(job.settings, machine.namespace.fresh.names)
        self.failed: set[bytes] = set()
        """The keys of the files that have failed in this run, and are not tried again in it."""
        self._predecessors: dict[bytes, list[FileRecord]] = {}
        self._respelled: dict[bytes, FileRecord] = {}
        self._before_claim: dict[bytes, list[FileRecord]] = {}
        """By the key of a claimed file, the records that it may be the copy of."""
        self.may_claim = False
        """Whether files may be renamed before their removal (claims.py)."""

    async def survey(self, listing: PullListing) -> PullSurvey:
        """Compares a new listing with the records. Call it before `decide`. Raises RemoteError."""
        self.selection = await self.directories.selection()
        if listing.files:
            await self.directories.check_archive()
        if listing.directories or (listing.files and self._settings.after != KEEP):
            await self.directories.find_neighbors()
        survey = await Surveyor(self._store, self._job, self.selection, listing).survey(self.directories)
        self._predecessors = survey.predecessors
        self._respelled = survey.respelled
        await self._survey_claims(listing)
        return survey

    def decide(self, listing: PullListing, key: bytes) -> PullDecision:
        """Returns the decision for a listed file."""
        file = listing.files[key]
        if reason := self.selection.reason_to_ignore(file.path):
            return PullDecision(file, Action.IGNORE, reason)
        record = self._respelled.get(key) or self._store.file(self._job.id, key)
        if record is not None and (decision := self.by_record(file, record)) is not None:
            return self.unless_overdue(decision)
        for earlier in self._predecessors.get(key, ()):
            if earlier.state == EXISTING and has_same_metadata(earlier, file):
                return PullDecision(file, Action.SKIP, earlier.detail, renews=earlier)
        if self._settings.marker:
            decision = self._by_marker(listing, file)
        elif self.selection.may_be_unfinished(file.path):
            decision = PullDecision(file, Action.WAIT, LEADING_DOT)
        else:
            decision = self._when_stable(file)
        if decision.action == Action.TAKE and (comparable := self.comparable(key)):
            return decision._replace(
                reason=f"it is taken unless it has the content that the job has already read from "
                f"{text_of(comparable[0].path)}"
            )
        return self.unless_overdue(decision)

    def comparable(self, key: bytes) -> list[FileRecord]:
        """Returns the records whose content makes it unnecessary to store the listed file with this key."""
        predecessors = self._predecessors.get(key, []) if self._settings.if_unchanged == SKIP else []
        return [
            record
            for record in self._before_claim.get(key, []) + predecessors
            if record.digest and self._store.file(self._job.id, record.key) is not None
        ]

    def unless_overdue(self, decision: PullDecision) -> PullDecision:
        """Turns the decision to wait into a problem if the file has waited for too long."""
        if decision.action != Action.WAIT or not (limit_s := self._settings.max_wait_s):
            return decision
        since_ms = self._store.waiting_since(self._job.id, decision.file.path)
        if since_ms is None or now_ms() - since_ms < 1000 * limit_s:
            return decision
        return PullDecision(
            decision.file,
            Action.PROBLEM,
            f"it has waited for more than {duration_text(limit_s)}, because "
            f"{decision.reason}; fix that, use --exclude, or raise --max-wait",
        )

    def by_record(self, file: RemoteFile, record: FileRecord) -> PullDecision | None:
        """Returns the decision that follows from a file's record, or None if the file is to be taken."""
        if record.state == HELD:
            if problem := self.inspection_problem(record):
                return PullDecision(file, Action.PROBLEM, problem)
            return PullDecision(file, Action.WAIT, AWAITS_INSPECTION)
        if record.state == REFUSED:
            return PullDecision(file, Action.PROBLEM, f"{record.detail}; to fetch it again, run raftmft job forget")
        if record.state == EXISTING or (record.state == SKIPPED and self._settings.if_exists == SKIP):
            return PullDecision(file, Action.SKIP, record.detail)
        if record.state == TAKEN and self._settings.after == KEEP:
            if self.is_touched(file, record):
                return PullDecision(file, Action.DONE, TOUCHED, must_settle=bool(self._settings.stable_for_s))
            return PullDecision(file, Action.DONE, "it has been taken")
        if record.state in (TAKEN, FAILED) and self.is_pausing(record):
            return PullDecision(file, Action.PROBLEM, record.detail)
        if record.state != TAKEN:
            return None
        return self._needed_by_others(file) or PullDecision(
            file,
            Action.REMOVE,
            BEFORE_RESTORE
            if self.is_from_backup(record)
            else f"it has been taken, and is {self.removal} on the server if its content is the same",
            must_settle=bool(self._settings.stable_for_s) and self.is_touched(file, record),
        )

    def is_touched(self, file: RemoteFile, record: FileRecord) -> bool:
        """Returns whether the ctime of a mounted file has changed since its content was read."""
        if not file.ctime_ns:
            return False
        if not record.ctime_ns:  # an upgrade must not have all files read again
            return file.ctime_ns // 10**6 > record.time_ms or is_ahead(record.time_ms, now_ms())
        return file.ctime_ns != record.ctime_ns

    def inspection_problem(self, record: FileRecord) -> str:
        """Returns why a held file cannot be decided or published, or "" if its inspection has not failed."""
        if (pending := self._machine.inspection.pending.get(record.number)) is None or not pending.error:
            return ""
        if pending.is_rescued:
            return f"it was rescued as pending file {pending.id}, and a later run delivers it: {pending.error}"
        return f"it is stored, but stays pending: {pending.error}; see raftmft inspection list"

    @property
    def removal(self) -> str:
        """What happens to a taken file, as a participle."""
        return "moved" if self._settings.after == MOVE else "deleted"

    def is_from_backup(self, record: FileRecord) -> bool:
        """Returns whether a file was taken before a restore, which may not have brought its content back."""
        return record.time_ms <= self._job.restored_ms

    def is_skipped(self, file: RemoteFile) -> bool:
        """Returns whether the job skips a new file because its name is in use."""
        if self._settings.if_exists != SKIP:
            return False
        try:
            return (
                self._machine.namespace.find(
                    self._settings.user, self.selection.local_path(file.path), follow=False
                ).kind
                is not None
            )
        except Refuse:
            return False

    def has_session_limit(self) -> bool:
        """Returns whether the connection has `--parallel`."""
        connection = self._machine.connections.get(self._settings.connection)
        return connection is not None and bool(connection.spec.get("parallel"))

    def offer_of(self, file: RemoteFile) -> Offer:
        """Returns the upload of a file."""
        path = b"/".join(self.selection.local_path(file.path))
        may_replace = self._settings.if_exists == REPLACE
        return Offer(file.key(self._settings.connection), path, file.size, may_replace, file.encode_fully())

    def admits(self, file: RemoteFile, size_bytes: int, session: int) -> bool:
        """Returns whether a file's name is free or may be replaced, and rights and limits allow this size there."""
        path = self.selection.local_path(file.path)
        key = file.key(self._settings.connection)
        spec = ResumableSpec(key, path, size_bytes, self._settings.if_exists == REPLACE, None, "")
        try:
            self._machine.resumable.check_put(session, spec)
        except Refuse:
            return False
        return True

    def with_marker(self, listing: PullListing, key: bytes) -> RemoteFile:
        """Returns a listed file with the key of its marker, if that is listed."""
        file = listing.files[key]
        marker = listing.markers.get(self.selection.marker_of(file.path))
        return file if marker is None else file._replace(marker=marker.key(self._settings.connection))

    def is_rule_marker(self, file: RemoteFile) -> bool:
        """Returns whether a rule will take a stored file for the marker of the files before it."""
        rules = self._machine.rules
        if not rules.has(UPLOAD):
            return False
        facts = rules.facts(user=self._settings.user, path=path_text(self.selection.local_path(file.path)))
        return any(
            (is_batched(rule.spec) or rule.spec.get("order") == "sender")
            and is_marker(rule, facts["file"], file.size != 0)
            and not rules.unmet(without(rule, *SIZES, "networks"), facts | {"protocol": PULL})
            for rule in rules.candidates(UPLOAD, facts)
        )

    def records_of_others(self, file: RemoteFile) -> list[tuple[StoredPullJob, FileRecord | None]]:
        """Returns the other jobs that want a file, each with its record of it."""
        others = [
            (one.job, self._store.file(one.job.id, listed.key(one.job.settings.connection)))
            for one, listed in self.directories.sharing(file)
        ]
        return [(job, record) for job, record in others if record is None or record.state != EXISTING]

    def is_pausing(self, record: FileRecord) -> bool:
        """Returns whether it is too early to try a failed step again."""
        is_early = 0 < record.retry_ms - now_ms() <= 2 * MAX_PAUSE_MS  # a later time comes from a wrong clock
        return record.key in self.failed or (is_early and not self._retries_at_once)

    async def _survey_claims(self, listing: PullListing) -> None:
        self.may_claim = self._machine.settings.level >= RELEASE_0_7  # older members would not find a claimed file
        self._before_claim = {}
        async for key, file in sliced(listing.files.items()):
            if file.claim:
                taken = [record for record in self._store.files_at(self._job.id, file.path) if record.state == TAKEN]
                self._before_claim[key] = [record for record in taken if record.key not in listing.files]
                if any(record.retry_ms for record in taken):  # its removal has failed
                    self.may_claim = False

    def _needed_by_others(self, file: RemoteFile) -> PullDecision | None:
        for job, record in self.records_of_others(file):
            if record is None or record.state != TAKEN:
                is_stuck = not job.settings.enabled or (record is not None and record.state in (REFUSED, SKIPPED))
                return PullDecision(
                    file,
                    Action.PROBLEM if is_stuck else Action.WAIT,
                    f"it has been taken, but is not {self.removal} until the job {job.name} has it too",
                )
        return None

    def _when_stable(self, file: RemoteFile) -> PullDecision:
        if not (stable_for_s := self._settings.stable_for_s):
            return PullDecision(file, Action.TAKE, "it is new")
        return PullDecision(
            file,
            Action.TAKE,
            f"it is new, and is taken if it does not change for {duration_text(stable_for_s)}",
            must_settle=True,
        )

    def _by_marker(self, listing: PullListing, file: RemoteFile) -> PullDecision:
        """Both times are the server's, so they can be compared however wrong its clock is."""
        if (marker := listing.markers.get(self.selection.marker_of(file.path))) is None:
            return PullDecision(file, Action.WAIT, "its marker does not exist")
        if marker.mtime is not None and file.mtime is not None and marker.mtime < file.mtime:
            if now_ms() // 1000 - file.mtime > MAX_OLD_MARKER_S:
                return PullDecision(file, Action.PROBLEM, OLD_MARKER)
            return PullDecision(file, Action.WAIT, "its marker is older than the file")
        file = file._replace(marker=marker.key(self._settings.connection))
        if None in (marker.mtime, file.mtime) or self._store.is_marker_used(self._job.id, file.marker, file.path):
            return self._when_stable(file)  # the marker may belong to an earlier file with this name
        return PullDecision(file, Action.TAKE, "it is new, and its marker exists")


def oldest_first(decision: PullDecision) -> tuple[int, bytes, bool]:
    """The order in which files are taken. A claimed file has arrived before the one that now has its name."""
    return decision.file.mtime or 0, decision.file.path, not decision.file.claim
