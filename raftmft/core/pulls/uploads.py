"""Confines the uploads of a pull job's session, and records each file in the entry that stores it.

Such a session uses only resumable uploads, whose metadata describes the remote file. The key, the path and whether a
file may be replaced are derived here from that description and from the job, whatever the command says. The session
exists only while its attempt is the current one (registry.py).

From level 13, the listed size only admits an upload. Its length stays open until the command that publishes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from raftmft.core.audit.kinds import PULL, PullOrigin
from raftmft.core.command import PULL_JOBS, RELEASE_0_4, Handlers, Path, TypedHandlers
from raftmft.core.fs.admission import check_name
from raftmft.core.fs.commands import Mkdir, Publish, ResumableCreate, ResumablePut, ResumableSpec
from raftmft.core.fs.namespace import LINK, Resolved
from raftmft.core.fs.resumable_store import ResumableOwner, ResumableStore
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.private_storage import RESERVED
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.inspection.pending import PendingFiles
from raftmft.core.names import path_text, text_of
from raftmft.core.outcome import Code
from raftmft.core.pulls.files import HELD, REFUSED, STORED, TAKEN, RemoteFile, name_problem
from raftmft.core.pulls.jobs import RENAME, REPLACE, SOURCE_KIND, StoredPullJob, below
from raftmft.core.pulls.locations import location_problem
from raftmft.core.pulls.records import FileRecords, decoded
from raftmft.core.pulls.store import PullStore
from raftmft.core.rules.corrections.repeats import Repeats
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue, PublishValue, ResumableValue
from raftmft.core.wiring import Context

MAX_NUMBERED_NAMES = 100
"""After this many names with consecutive numbers, a file gets the entry's index as its number."""
ALREADY_TAKEN = "the job has already taken this file"


class PullUploads:
    """Confines and records what the sessions of pull jobs store."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        pending: PendingFiles,
        store: PullStore,
        records: FileRecords,
        repeats: Repeats,
    ) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._namespace = fs.namespace
        self._uploads = fs.uploads
        self._pending = pending
        self._store = store
        self._records = records
        self._repeats = repeats
        self._resumables = ResumableStore(context.state)
        self._renaming = fs.renaming

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers that a pull job uses to store a file."""
        self._inner = inner
        return {
            ResumableCreate: self._create,
            ResumablePut: self._put,
            Mkdir: self._mkdir,
            Publish: self._publish,
            ScreenedPublish: self._publish,
        }

    def may_be_only_copy(self, session: int) -> bool:
        """Returns whether a session is a job's, whose server may hand out each file only once."""
        return self._settings.level >= RELEASE_0_4 and self._job_of(session) is not None

    def _job_of(self, session: int) -> StoredPullJob | None:
        """Returns the job whose session this is, or None for any other session."""
        if self._settings.level < PULL_JOBS or not self._state.cache.may_have_rows["pull_jobs"]:
            return None
        rows = self._store.rows(f"SELECT source FROM sessions WHERE id = ? AND source GLOB '{SOURCE_KIND}:*'", session)
        return self._store.job_by_id(int(rows[0][0].partition(":")[2])) if rows else None

    # --- the handlers ----------------------------------------------------------------------------
    def _mkdir(self, command: Mkdir) -> NoValue:
        if (job := self._job_of(command.session)) is not None:
            self._resolve(job, session_of(self._state, command.session), command.path)
        return self._inner[Mkdir](command)

    def _create(self, command: ResumableCreate) -> ResumableValue:
        if (job := self._job_of(command.session)) is None:
            return self._inner[ResumableCreate](command)
        spec, resolved = self._admit(job, session_of(self._state, command.session), decoded(command.spec.metadata))
        owner = ResumableOwner(job.uid, job.session_source)
        row = self._resumables.get(owner, spec.key)
        if row is not None and (row.parent != resolved.parent or not _is_resumable(row.metadata, spec.metadata)):
            self._records.abandon(job, [spec.key], "the file cannot be resumed, and is fetched again")
        elif row is not None:
            # The listed size admits a resumed upload too, because the quota may have been filled since it began.
            is_admitted_again = self._settings.level >= RELEASE_0_4 and (spec.length or 0) > row.size
            self._resumables.touch(
                row, name=resolved.name, metadata=spec.metadata, length=spec.length if is_admitted_again else row.length
            )
        value = self._inner[ResumableCreate](replace(command, spec=spec))
        if self._settings.level >= RELEASE_0_4 and (row := self._resumables.get(owner, spec.key)) is not None:
            self._resumables.touch(row, length=None)
            return value | {"length": None}
        return value

    def _put(self, command: ResumablePut) -> ResumableValue:
        if (job := self._job_of(command.session)) is None:
            return self._inner[ResumablePut](command)
        who = session_of(self._state, command.session)
        file = decoded(command.spec.metadata)
        spec, resolved = self._admit(job, who, file)
        if self._settings.level >= RELEASE_0_4:
            spec = replace(spec, length=command.manifest.size)
        with self._doubting(job, file):
            value = self._inner[ResumablePut](replace(command, spec=spec))
        self._record(job, who, file, (resolved.parent, resolved.name), command)
        return value

    def _publish(self, command: Publish | ScreenedPublish) -> PublishValue:
        if (job := self._job_of(command.session)) is None:
            return self._inner[type(command)](command)
        who = session_of(self._state, command.session)
        upload = self._uploads.live(command.upload, command.session)
        if (row := self._resumables.by_id(-upload.base)) is None:
            raise Refuse(Code.CONFLICT, "the directory was removed while the file was being written")
        file = decoded(row.metadata)
        name = upload.name
        self._check_location(job)
        self._check_new(job, file)
        if job.settings.if_exists == RENAME and not self._is_free(upload.parent, name):
            name = self._free_name(who, upload.parent, file.name)
            self._resumables.touch(row, name=name)
        if self._settings.level >= RELEASE_0_4 and row.length is None and command.manifest.size >= row.size:
            self._resumables.touch(row, name=name, length=command.manifest.size)
        publish = partial(self._inner[type(command)], command)
        with self._doubting(job, file):
            value = self._renaming.publish_as(upload, name, [file.name], publish)
        is_inconclusive = isinstance(command, ScreenedPublish) and command.verdict.is_doubt
        if not (is_inconclusive and "refused" in value):
            self._record(job, who, file, (upload.parent, name), command, value.get("refused", ""))
        return value

    # --- helpers ---------------------------------------------------------------------------------
    @contextmanager
    def _doubting(self, job: StoredPullJob, file: RemoteFile) -> Iterator[None]:
        """Has the events of the file that the block stores held if a lost cluster may have delivered it."""
        if self._store.may_have_been_taken(job, file):
            self._repeats.doubt(self._state.index)
        yield
        self._repeats.upload_ended(self._state.index)

    def _admit(self, job: StoredPullJob, who: Principal, file: RemoteFile) -> tuple[ResumableSpec, Resolved]:
        """Returns the upload for a remote file, and where it leads. Raises Refuse."""
        settings = job.settings
        names = below(settings.source_path, file.path)
        if names is None or any(map(name_problem, names)):
            raise Refuse(Code.BAD_NAME, f"{text_of(file.path)} cannot be stored in the job's directory")
        self._check_new(job, file)
        self._records.check_space(job)
        resolved = self._resolve(job, who, (*settings.target_path, *names))
        if settings.if_exists == RENAME:
            check_name(self._namespace.profiles.of(who.user), file.name)  # a number must not make it acceptable
            if resolved.kind is not None or not self._is_free(resolved.parent, resolved.name):
                free_name = self._free_name(who, resolved.parent, file.name)
                self._namespace.sent_names.put(resolved.parent, free_name, [file.name])
                resolved = self._resolve(job, who, (*resolved.path[:-1], free_name))
        elif settings.if_exists == REPLACE and resolved.kind == LINK:
            raise _through_link(resolved.path)
        return ResumableSpec(
            file.key(settings.connection),
            resolved.path,
            file.size,
            settings.if_exists == REPLACE,
            None,
            file.encode(self._settings.level),
        ), resolved

    def _check_new(self, job: StoredPullJob, file: RemoteFile) -> None:
        record = self._store.file(job.id, file.key(job.settings.connection))
        if file.rescued_key:
            if file.rescued_key not in self._store.rescued(job):
                raise Refuse(Code.CONFLICT, "the rescued file was delivered or dropped meanwhile")
        elif record is not None and record.state in STORED:
            raise Refuse(Code.CONFLICT, ALREADY_TAKEN)

    def _check_location(self, job: StoredPullJob) -> None:
        if problem := location_problem(job, self._namespace.profiles):
            raise Refuse(Code.PERMISSION, problem)

    def _resolve(self, job: StoredPullJob, who: Principal, path: Path) -> Resolved:
        """Resolves a path. Raises Refuse if it leaves the target through a symbolic link or a mounted folder."""
        self._check_location(job)
        view = self._namespace.view(who.user)
        if view.is_private(path):
            raise Refuse(Code.PERMISSION, RESERVED)
        if len((mount := view.rule(path[:-1]).mount).at) > len(job.settings.target_path):
            raise Refuse(
                Code.PERMISSION,
                f"{path_text(path)} is in the folder {mount.folder}, outside the job's "
                "target; rename the directory on the server, or add a job for it",
            )
        resolved = self._namespace.find(who.user, path, follow=False)
        if resolved.path != path:
            raise _through_link(path)
        return resolved

    def _is_free(self, parent: int, name: bytes) -> bool:
        return self._namespace.lookup(parent, name) is None and self._pending.at(parent, name) is None

    def _free_name(self, who: Principal, parent: int, name: bytes) -> bytes:
        numbers = (*range(2, MAX_NUMBERED_NAMES + 1), self._state.index)
        if free_name := self._renaming.free_name(who.user, name, numbers, partial(self._is_free, parent)):
            return free_name
        raise Refuse(Code.CONFLICT, "no name is free for the file now; try again")

    def _record(
        self,
        job: StoredPullJob,
        who: Principal,
        file: RemoteFile,
        where: tuple[int, bytes],
        command: ResumablePut | Publish | ScreenedPublish,
        refusal: str = "",
    ) -> None:
        """Records a file that this entry has published, left pending or refused."""
        size = command.manifest.size
        digest = command.digest
        place = self._namespace.place(who.user, *where)
        state = REFUSED if refusal else HELD if self._pending.get(self._state.index) is not None else TAKEN
        rescued = self._store.file(job.id, file.rescued_key) if file.rescued_key else None
        self._records.put(
            job, file, state, detail=refusal, target="" if refusal else place.text, digest=digest, size=size
        )
        if rescued is not None and (row := self._pending.get(rescued.number)) is not None:
            self._pending.drop(row)
        origin = PullOrigin(job.name, job.settings.connection, text_of(file.path))
        self._audit.record(
            PULL,
            user=who.user,
            path=place.text,
            target=origin.text,
            member=who.member,
            address=who.address,
            session=who.session,
            size=size,
            digest=digest,
            outcome="ok" if state == TAKEN else state,
        )
        # The record replaces the completed upload, which would keep a later file with this key from being stored.
        self._store.rows(
            "DELETE FROM resumable WHERE uid = ? AND link = ? AND key = ?",
            job.uid,
            job.session_source,
            file.key(job.settings.connection),
        )
        if state == TAKEN:
            self._records.count_taken(job.id, size)
        if state != REFUSED:
            self._store.rows(
                "UPDATE pull_runs SET taken = taken + 1, taken_bytes = taken_bytes + ? WHERE job = ? AND ended_ms = 0",
                size,
                job.id,
            )


def _is_resumable(earlier: str, current: str) -> bool:
    """Returns whether two descriptions with one key rule out a rewrite that has kept the size."""
    if (file := decoded(current)).rescued_key:
        return False
    return (file.mtime is not None or bool(file.etag)) and file.ctime_ns == decoded(earlier).ctime_ns


def _through_link(path: Path) -> Refuse:
    return Refuse(
        Code.PERMISSION,
        f"{path_text(path)} leads through a symbolic link, which a job does not follow; "
        "remove the link, or give the job the directory that it leads to",
    )
