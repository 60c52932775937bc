"""Tracks uploads from OPEN until CLOSE; see "What each session sees of a name" in docs/reference/uploads.md.

An upload that overwrites a file is bound to the file's ID (`file` > 0), and follows the file through renames. Any other
upload is bound to the ID of its parent directory and a name. An upload is *live* until it is published (publish.py),
ended by EndUpload or revoked, or until its session ends. An interrupted upload may leave a partial upload
(partials.py). An interrupted overwrite also leaves the old file, and a row in attempts.py.

Programs use exclusive creation (CREAT with EXCL) as a lock. Only one session may get the name, and this must be decided
at OPEN, because few programs check the result of CLOSE. An exclusive create is therefore refused while any session is
writing a new file with that name. If it succeeds, it *reserves* the name, which then also counts as taken for mkdir,
symlink, link, and rename without `replace`. The reservation ends with the upload, at the latest when its session ends
or its member is declared dead.

As on a single machine, a reservation does not block a session that opens the name without EXCL. If that session
publishes first, the CLOSE of the reserving session fails. Below feature level 2, an exclusive create is refused only if
the name is published, at OPEN or at CLOSE, or if the same session is already writing to it.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Any, NamedTuple

from raftmft.core.audit.kinds import TO_WRITE
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers, Path
from raftmft.core.fs.admission import Space, check_name, check_size, check_space
from raftmft.core.fs.attempts import UploadAttempts
from raftmft.core.fs.blocks import Opening
from raftmft.core.fs.clients import Clients
from raftmft.core.fs.commands import BeginUpload, Checkpoint, EndUpload, NoteOverwrite
from raftmft.core.fs.granted_directories import check_file_place
from raftmft.core.fs.namespace import FILE, FILE_MODE, LINK, PERMISSION_BITS, S_IFREG, Namespace, Resolved, not_found
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.private_paths import check_target
from raftmft.core.identity.access.permissions import Principal, session_of, writer
from raftmft.core.identity.access.private_storage import STORAGE_NAME
from raftmft.core.identity.access.rights import OVERWRITE, READ, WRITE, need
from raftmft.core.levels import AUTOMATION, ENCRYPTION, RELEASE_0_4, RELEASE_0_5, WEB_ACCESS
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text, text_of
from raftmft.core.old_logs.overwrites import Overwrites
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import BeginValue, NoValue, OverwriteValue, PublishValue

MAX_FINGERPRINT_BYTES = 64
MAX_UPLOADS_PER_SESSION = 1024
MAX_SOURCES_PER_UPLOAD = 256
NOT_BY_VISITOR = "NOT EXISTS (SELECT 1 FROM sessions s WHERE s.id = uploads.session AND s.source GLOB 'link:*')"
_COLUMNS = "id, session, uid, parent, name, file, base, truncate, exclusive, append, mode"


class Upload(NamedTuple):
    """A live upload. `file` and `base` (the base version) are 0 for a new name. The flags are 0 or 1, and `mode` has no
    file type bits.

    The writer of a resumable upload (resumable.py) has that upload's negated ID as its `base`. Its session does not see
    it at its name.
    """

    id: int
    session: int
    uid: int
    parent: int
    name: bytes
    file: int
    base: int
    truncate: int
    exclusive: int
    append: int
    mode: int

    @property
    def opening(self) -> Opening:
        """What blocks.py needs to know of the upload."""
        return Opening(self.id, self.truncate, self.append)


class Uploads:
    """The live uploads of all sessions."""

    def __init__(
        self, state: State, settings: ClusterSettings, namespace: Namespace, partials: Partials, audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._namespace = namespace
        self._partials = partials
        self._audit = audit
        self.on_copy_end: Callable[[int], None] = lambda upload: None
        """Is called with the ID of an upload that has ended, at least if it had sources."""
        self._transient: Upload | None = None
        self.check_queues: Callable[[Principal, int, bytes, int | None], None] = lambda who, parent, name, size: None
        """Raises Refuse if a rule could not take a file of this name; see rules/actions/queue_limit.py."""
        self.partials = partials
        self.clients = Clients(state, settings)
        self.attempts = UploadAttempts(state)
        self.old_overwrites = Overwrites(state, settings)
        partials.on_displaced = self._partial_displaced
        self.handlers: Handlers = {
            BeginUpload: self.begin,
            Checkpoint: self.checkpoint,
            EndUpload: self.end,
            NoteOverwrite: self.note_overwrite,
        }

    @property
    def overwrites(self) -> UploadAttempts | Overwrites:
        """The store of unfinished overwrites at the current feature level."""
        return self.attempts if self._settings.level >= RELEASE_0_5 else self.old_overwrites

    def note_overwrite(self, command: NoteOverwrite) -> NoValue:
        """Applies NoteOverwrite."""
        writer(self._state, command.session)
        if len(command.fingerprint) > MAX_FINGERPRINT_BYTES:
            raise Refuse(Code.INVALID, "the fingerprint is too long")
        return self.overwrites.note(command)

    def _partial_displaced(self, uid: int, parent: int, name: bytes, upload: int) -> None:
        if self._settings.level >= RELEASE_0_5:
            self.attempts.displaced(uid, parent, name, upload)

    def get(self, upload: int) -> Upload | None:
        """Returns a live upload, or None if it has ended or was revoked."""
        if self._transient is not None and self._transient.id == upload:
            return self._transient
        row = self._state.db.execute(f"SELECT {_COLUMNS} FROM uploads WHERE id = ?", (upload,)).fetchone()
        return None if row is None else Upload._make(row)

    def is_live(self, upload: int) -> bool:
        """Returns whether the upload can still be published."""
        return self._state.db.execute("SELECT 1 FROM uploads WHERE id = ?", (upload,)).fetchone() is not None

    def is_written(self, file: int) -> bool:
        """Returns whether a live upload is bound to the file."""
        return (
            self._state.db.execute("SELECT 1 FROM uploads WHERE file = +? AND file > 0 LIMIT 1", (file,)).fetchone()
            is not None
        )

    def count(self) -> int:
        """Returns the number of live uploads."""
        return int(self._state.db.execute("SELECT count(*) FROM uploads").fetchone()[0])

    def live(self, upload: int, session: int) -> Upload:
        """Returns a live upload of the session. Raises Refuse(STALE_UPLOAD) if the session has no such upload."""
        row = self.get(upload)
        if row is None or row.session != session:
            raise Refuse(Code.STALE_UPLOAD, "the upload has ended or was taken over by another session")
        return row

    def check_content(self, manifest: Manifest, placement: int, *, is_checkpoint: bool = False) -> None:
        """Raises Refuse(STALE_PLACEMENT) if the copies were acknowledged in another placement epoch, or Refuse(INVALID)
        if the manifest is malformed.
        """
        if placement != self._settings.placement:
            raise Refuse(Code.STALE_PLACEMENT, "the member list changed; have the chunks acknowledged again")
        may_have_pieces = is_checkpoint and self._settings.level >= RELEASE_0_5
        problem = manifest.checkpoint_problem() if may_have_pieces else manifest.problem()
        if problem is not None:
            raise Refuse(Code.INVALID, problem)

    def check_open(self, command: BeginUpload) -> tuple[Principal, Resolved, bool]:
        """Checks the path, the rights and the quota of an open for writing, and changes nothing. Raises Refuse.

        Returns the user, where the path leads, and whether the file there is a fresh upload that the user may rewrite.
        """
        principal = writer(self._state, command.session, self._namespace.visitors.check_upload)
        path = command.path
        if not path:
            raise Refuse(Code.IS_A_DIRECTORY, "the home is a directory")
        # As in open(2), CREAT creates the target of a dangling link, but CREAT with EXCL fails on the link.
        resolved = self._namespace.find(principal.user, path, follow=not (command.create and command.exclusive))
        if principal.is_visitor:
            self._namespace.visitors.check_new_file(principal, resolved.parent, resolved.name)
        if STORAGE_NAME in resolved.path:
            check_target(self._namespace, principal, resolved)
        profile = self._namespace.profiles.of(principal.user)
        # An upload that does not truncate the file gets its content, so it also requires the read right.
        is_own = self._namespace.fresh.may_rewrite(principal.uid, resolved.inode, resolved.name, resolved.rights)
        blocks = self._namespace.fresh.blocks
        is_unfinished = (
            blocks.may_restart(principal.uid, resolved.inode)
            if command.truncate
            else blocks.may_extend(principal, resolved.inode, resolved.rights)
        )
        need(
            resolved.rights,
            WRITE
            if resolved.kind != FILE or (command.create and command.exclusive) or is_own or is_unfinished
            else OVERWRITE
            if command.truncate
            else OVERWRITE | READ,
        )
        check_name(profile, resolved.name)
        check_file_place(self._namespace, principal.user, resolved)
        self.check_settled(resolved.parent, resolved.name)
        if resolved.kind is None and (resolved.tree != principal.uid or profile.own):
            check_space(Space(self._namespace.quota(principal, resolved.tree), 0, 1))
        if resolved.kind == LINK:
            raise Refuse(Code.EXISTS, f"{text_of(resolved.name)} exists")
        if resolved.kind not in (FILE, None):
            raise Refuse(Code.IS_A_DIRECTORY, f"{text_of(resolved.name)} is a directory")
        if self._state.cache.may_have_rows["rules"] and not (is_own or is_unfinished):  # these have been admitted
            self.check_queues(principal, resolved.parent, resolved.name, None)
        return principal, resolved, is_own

    def check_count(self, session: int) -> None:
        """Raises Refuse(LIMIT) unless the session may have another live upload."""
        (count,) = self._state.db.execute("SELECT count(*) FROM uploads WHERE session = ?", (session,)).fetchone()
        if count >= MAX_UPLOADS_PER_SESSION:
            raise Refuse(Code.LIMIT, f"a session has at most {MAX_UPLOADS_PER_SESSION} files open to write")

    # --- apply ---------------------------------------------------------------------------------------------------
    def begin(self, command: BeginUpload) -> BeginValue:
        """Begins an upload that overwrites a published file, resumes a partial upload, or creates a new file."""
        principal, resolved, is_own = self.check_open(command)
        self.check_count(principal.session)
        profile = self._namespace.profiles.of(principal.user)
        value = (
            self._begin_new(command, principal, resolved.parent, resolved.name)
            if resolved.kind is None
            else self._begin_overwrite(command, principal, resolved.parent, resolved.name, resolved.inode, is_own)
        )
        self._audit.record(
            "open",
            user=principal.user,
            path=path_text(resolved.path),
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=value["size"],
            outcome=TO_WRITE,
            target=profile.view.label(resolved.path),
        )
        return {**value, "most": profile.max_upload_bytes} if profile.max_upload_bytes else value

    def _begin_overwrite(
        self, command: BeginUpload, principal: Principal, parent: int, name: bytes, file: int, is_own: bool
    ) -> BeginValue:
        if command.create and command.exclusive:
            raise Refuse(Code.EXISTS, f"{text_of(name)} exists")
        is_block = not command.truncate and self._namespace.fresh.blocks.may_extend(principal, file, WRITE)
        self._namespace.gate.check(
            file, finisher=principal.uid if is_own else 0, goes_on=is_block, discards=not is_block
        )
        mode, size, depth, ids, digest, version, mtime = self._state.db.execute(
            "SELECT mode, size, depth, ids, digest, version, mtime FROM inodes WHERE id = ?", (file,)
        ).fetchone()
        mode &= PERMISSION_BITS
        about: OverwriteValue = {}
        if size and self._settings.level >= RELEASE_0_4:
            earlier = self.overwrites.get(principal.uid, principal.session, file, parent, name, self._state.stamp_ms)
            fields = None if self._settings.level >= RELEASE_0_5 else 3
            about = {"parent": parent, "name": name, "overwrite": list(earlier[:fields]) if earlier else None}
        if about and command.truncate and command.exclusive:
            return self._resume_overwrite(command, principal, parent, name, file, version, mode)
        if command.truncate:
            size = 0
            depth = 0
            ids = b""
            digest = ""
            mtime = None
        value = self._insert(
            command,
            principal,
            parent,
            name,
            file=file,
            base=version,
            mode=mode,
            content=Manifest(size, depth, ids),
            digest=digest,
        )
        return {**value, "mtime": mtime, **about}

    def _resume_overwrite(
        self, command: BeginUpload, principal: Principal, parent: int, name: bytes, file: int, version: int, mode: int
    ) -> BeginValue:
        partial = self._partials.get(principal.uid, parent, name)
        own = self.overwrites.get(principal.uid, principal.session, file, parent, name, self._state.stamp_ms)
        if partial is None or (
            self._settings.level >= RELEASE_0_5 and not (own and own.hides_size and own.upload in (0, partial.begun))
        ):
            raise Refuse(Code.CONFLICT, "the interrupted upload is gone; upload the whole file again")
        self.revoke(partial.upload)
        self._partials.take_over(principal.uid, parent, name, self._state.index)
        value = self._insert(
            command,
            principal,
            parent,
            name,
            file=file,
            base=version,
            mode=mode,
            is_partial=True,
            content=Manifest(partial.size, partial.depth, partial.ids),
        )
        return {**value, "revoked": partial.upload} if partial.upload else value

    def _begin_new(self, command: BeginUpload, principal: Principal, parent: int, name: bytes) -> BeginValue:
        partial = self._partials.get(principal.uid, parent, name)
        # For the session that is writing it, a file exists even before its first checkpoint.
        is_exclusive = command.create and command.exclusive
        if is_exclusive and self._settings.level >= ENCRYPTION:
            self._check_unwritten(parent, name)
        elif is_exclusive or (partial is None and not command.create):
            is_own = bool(self.own_at(principal.session, parent, name, 0))
            if is_own and is_exclusive:
                raise Refuse(Code.EXISTS, f"{text_of(name)} is being written by this session")
            if not is_own and not is_exclusive:
                raise not_found(command.path)
        mode = FILE_MODE if command.mode is None else command.mode & PERMISSION_BITS
        if partial is not None and not command.truncate and not is_exclusive:
            if self._settings.level >= RELEASE_0_5 and not self.attempts.take_over(
                principal.session, parent, name, partial.begun
            ):
                raise Refuse(
                    Code.CONFLICT, "another client has replaced the interrupted upload; upload the whole file again"
                )
            if partial.upload:
                self.revoke(partial.upload)
            self._partials.take_over(principal.uid, parent, name, self._state.index)
            value = self._insert(
                command,
                principal,
                parent,
                name,
                mode=partial.mode,
                is_partial=True,
                content=Manifest(partial.size, partial.depth, partial.ids),
            )
            return {**value, "revoked": partial.upload} if partial.upload else value
        if partial is not None:
            # The upload starts over. If the old prefix were kept, a later resume would join it to different content.
            self._partials.drop(principal.uid, parent, name)
        return self._insert(command, principal, parent, name, mode=mode, content=Manifest(0))

    def _insert(
        self,
        command: BeginUpload,
        principal: Principal,
        parent: int,
        name: bytes,
        *,
        mode: int,
        content: Manifest,
        file: int = 0,
        base: int = 0,
        digest: str = "",
        is_partial: bool = False,
    ) -> BeginValue:
        upload = self._state.index
        self.add(
            Upload(
                upload,
                principal.session,
                principal.uid,
                parent,
                name,
                file,
                base,
                int(command.truncate),
                int(command.create and command.exclusive),
                int(command.append),
                mode,
            )
        )
        return {
            "upload": upload,
            "file": file,
            "version": base,
            "size": content.size,
            "depth": content.depth,
            "ids": content.ids,
            "partial": is_partial,
            "digest": digest,
            "placement": self._settings.placement,
            "mode": mode | S_IFREG,
        }

    def checkpoint(self, command: Checkpoint) -> NoValue:
        """Stores the durable prefix as the name's partial upload.

        Does nothing if the name has been published in the meantime, or has the prefix of a later upload. An overwrite
        keeps a prefix only from feature level 13, and only while the quota has space for it beside the old file.
        """
        principal = writer(self._state, command.session, self._namespace.visitors.check_upload)
        upload = self.live(command.upload, principal.session)
        self.check_content(command.manifest, command.placement, is_checkpoint=True)
        if principal.is_visitor:  # the owner of a link must not resume from a visitor's bytes
            return {}
        if not (self._is_latest_overwrite(upload) if upload.file else self.find(upload.parent, upload.name) is None):
            return {}
        partial = self._partials.get(upload.uid, upload.parent, upload.name)
        if partial is not None and partial.begun > upload.id:
            return {}
        size = command.manifest.size
        if size == 0:
            self._partials.drop(upload.uid, upload.parent, upload.name)
            return {}
        place = self._namespace.place(principal.user, upload.parent, upload.name)
        need(place.rights, WRITE)
        check_size(self._namespace.profiles.of(principal.user), size)
        quota = self._namespace.quota(principal, place.tree, [upload.id])
        saved = partial.size if partial else 0
        if upload.file and quota.quota_bytes and size > quota.largest_size(saved=saved):
            return {}
        check_space(Space(quota, size, saved=saved))
        self._partials.put(upload.uid, upload.parent, upload.name, upload.id, command.manifest, upload.mode, partial)
        return {}

    def _is_latest_overwrite(self, upload: Upload) -> bool:
        found = self.overwrites.get(
            upload.uid, upload.session, upload.file, upload.parent, upload.name, self._state.stamp_ms
        )
        return bool(
            upload.truncate
            and found is not None
            and found.hides_size
            and found.writer == upload.session
            and self._namespace.lookup(upload.parent, upload.name) == (upload.file, FILE)
        )

    def find(self, parent: int, name: bytes) -> tuple[int, int] | None:
        """Returns (inode, kind) of the entry that is published at an upload's name, or None. Raises Refuse(NOT_FOUND)
        if the directory has been removed.
        """
        row = self._state.db.execute(
            "SELECT d.inode, d.kind FROM inodes i LEFT JOIN dentries d ON d.parent = i.id AND d.name = ? "
            "WHERE i.id = ?",
            (name, parent),
        ).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, "the directory was removed while the file was being written")
        return None if row[0] is None else row

    def end(self, command: EndUpload) -> NoValue:
        """Ends an upload without publishing it."""
        principal = session_of(self._state, command.session)
        upload = self.live(command.upload, principal.session)
        self._end(upload, principal, keep=command.keep)
        if command.keep and upload.base >= 0 and (upload.truncate or not upload.file):
            if self._settings.level >= RELEASE_0_5:
                self.attempts.interrupted(upload.id, upload.uid, upload.session, upload.parent, upload.name)
            else:
                self.old_overwrites.overtaken(upload.uid, upload.parent, upload.name, upload.base)
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def end_session(self, principal: Principal, *, is_expired: bool = False) -> None:
        """Ends all uploads of a session. Their checkpoints remain as partial uploads."""
        rows = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM uploads WHERE session = ? ORDER BY id", (principal.session,)
        ).fetchall()
        for upload in map(Upload._make, rows):
            self._end(upload, principal, keep=True)
            if self._settings.level >= RELEASE_0_5 and not upload.file and upload.base >= 0:
                there = self._namespace.lookup(upload.parent, upload.name)
                if there is None or self._namespace.maker(there[0]) != upload.uid:  # or else it has retried elsewhere
                    self.attempts.interrupted(upload.id, upload.uid, upload.session, upload.parent, upload.name)
        self._namespace.fresh.blocks.session_ended(principal.session, is_expired=is_expired)

    def client_left(self, principal: Principal) -> None:
        """Records that the client itself has ended a session, and has therefore finished its uploads."""
        self._namespace.fresh.blocks.disconnected(principal)

    def discard(self, session: int, upload: int) -> None:
        """Ends an upload that can never be published, and deletes its partial upload and its reservation. Does nothing
        if it has neither.
        """
        row = self.live(upload, session)
        partial = self._partials.get(row.uid, row.parent, row.name)
        is_reserved = (
            self._settings.level >= RELEASE_0_4
            and self._state.db.execute("SELECT 1 FROM reservations WHERE upload = ?", (upload,)).fetchone()
        )
        if is_reserved or (partial is not None and partial.upload == upload):
            self.abandon(upload)

    def abandon(self, upload: int) -> None:
        """Ends a live upload of any session, and deletes its partial upload."""
        if (row := self.get(upload)) is not None:
            self._end(row, session_of(self._state, row.session), keep=False)

    def detach(self, file: int, parent: int, name: bytes) -> None:
        """Detaches the uploads of a file that a rule is moving or deleting. Instead of overwriting that file, they will
        create a new one at its former name.
        """
        for (upload,) in self._state.db.execute(
            "SELECT id FROM uploads WHERE file = +? AND file > 0", [file]
        ).fetchall():
            self._partials.release(upload)  # it has another name if the file was renamed
        self._state.db.execute(
            "UPDATE uploads SET file = 0, parent = ?, name = ? WHERE file = +? AND file > 0", (parent, name, file)
        )

    def revoke(self, upload: int) -> None:
        """Ends an upload whose content is to be discarded. The caller must deal with its partial upload."""
        row = self.get(upload)
        if row is not None:
            self.forget(upload)
            if row.file:
                self._partials.release(upload)
                self._namespace.forget_if_unused(row.file)

    def of_session_at(self, session: int, parent: int, name: bytes, file: int) -> list[int]:
        """Returns the IDs of the session's live uploads to a new name, or to the existing `file` if that is not 0."""
        rows = self._state.db.execute(
            "SELECT id FROM uploads WHERE session = ? AND ((file = 0 AND parent = ? AND name = ? AND base >= 0) OR "
            "(file > 0 AND file = +?)) ORDER BY id",
            (session, parent, name, file),
        )
        return [row[0] for row in rows]

    def own_at(self, session: int, parent: int, name: bytes, file: int) -> list[int]:
        """Like `of_session_at`, for a command that treats the session's uploads as files that exist already.

        An HTTPS session has none of those, because its requests are as independent of each other as separate sessions.
        """
        uploads = self.of_session_at(session, parent, name, file)
        if (
            uploads
            and self._settings.level >= WEB_ACCESS
            and self._state.db.execute(
                "SELECT 1 FROM sessions WHERE id = ? AND protocol = ?", (session, HTTPS)
            ).fetchone()
        ):
            return []
        return uploads

    def _check_unwritten(self, parent: int, name: bytes) -> None:
        """Raises Refuse(EXISTS) if any session is writing a new file with this name."""
        if (
            self._state.db.execute(
                f"SELECT 1 FROM uploads WHERE file = 0 AND parent = ? AND name = ? AND {self._reserves} LIMIT 1",
                (parent, name),
            ).fetchone()
            is not None
        ):
            raise Refuse(Code.EXISTS, f"{text_of(name)} is being written")

    @property
    def _reserves(self) -> str:
        """SQL for the uploads that can keep others from a name. That of a link's visitor gets another name instead."""
        return NOT_BY_VISITOR if self._settings.level >= RELEASE_0_4 else "1"

    def check_settled(self, parent: int, name: bytes) -> None:
        """Raises Refuse(CONFLICT) if a file that is pending inspection has reserved this name."""
        if (
            self._state.cache.may_have_rows["held"]
            and self._settings.level >= AUTOMATION
            and self._state.db.execute("SELECT 1 FROM held WHERE parent = ? AND name = ?", (parent, name)).fetchone()
            is not None
        ):
            raise Refuse(Code.CONFLICT, f"{text_of(name)} waits for its inspection; try again later")

    def check_not_pending(self, parent: int, name: bytes) -> None:
        """Checks that an unpublished name is not reserved. Raises Refuse(EXISTS) if an exclusive create has reserved
        it, or Refuse(CONFLICT) if a pending file has.
        """
        self.check_settled(parent, name)
        if (
            self._settings.level >= ENCRYPTION
            and self._state.db.execute(
                "SELECT 1 FROM uploads WHERE file = 0 AND parent = ? AND name = ? AND exclusive = 1 "
                f"AND {self._reserves} LIMIT 1",
                (parent, name),
            ).fetchone()
            is not None
        ):
            raise Refuse(Code.EXISTS, f"{text_of(name)} was created exclusively by a session that is writing it")

    def seen_at(
        self, user: str, session: int, path: Path, *, follow: bool = True, among: Container[int] | None = None
    ) -> int:
        """Returns the ID of the session's most recent live upload to a path, or 0 if there is none.

        If `among` is given, only those uploads count. The session has either closed the others or not learned of them
        yet.
        """
        try:
            resolved = self._namespace.find(user, path, follow=follow)
        except Refuse:
            return 0
        ids = self.of_session_at(
            session, resolved.parent, resolved.name, resolved.inode if resolved.kind == FILE else 0
        )
        return max((upload for upload in ids if among is None or upload in among), default=0)

    def seen_in(self, user: str, session: int, directory: Path) -> list[list[Any]]:
        """Returns [name, upload] for each of the session's live uploads in a directory, oldest first."""
        try:
            resolved = self._namespace.find(user, directory)
        except Refuse:
            return []
        rows = self._state.db.execute(
            "SELECT name, id FROM uploads WHERE session = ?1 AND file = 0 AND parent = ?2 AND base >= 0 UNION ALL "
            "SELECT d.name, u.id FROM uploads u JOIN dentries d ON d.inode = u.file AND d.parent = ?2 "
            "WHERE u.session = ?1 AND u.file > 0 ORDER BY 2, 1",
            (session, resolved.inode),
        )
        return [list(row) for row in rows]

    def add_source(self, upload: int, inode: int, version: int, manifest: Manifest) -> None:
        """Records that the upload uses chunks of this version of a file. Raises Refuse(LIMIT)."""
        db = self._state.db
        db.execute(
            "INSERT OR IGNORE INTO sources VALUES (?,?,?,?,?,?)",
            (upload, inode, version, manifest.size, manifest.depth, manifest.ids),
        )
        (count,) = db.execute("SELECT count(*) FROM sources WHERE upload = ?", (upload,)).fetchone()
        if count > MAX_SOURCES_PER_UPLOAD:
            raise Refuse(
                Code.LIMIT,
                f"a file is put together from at most {MAX_SOURCES_PER_UPLOAD} others; close it and append the rest",
            )

    def sources(self) -> list[Manifest]:
        """Returns the manifests from which live uploads have copied. Their chunks are in use, published or not."""
        rows = self._state.db.execute("SELECT size, depth, ids FROM sources ORDER BY upload, inode, version")
        return [Manifest(*row) for row in rows]

    def rebind(self, uploads: list[int], parent: int, name: bytes) -> None:
        """Binds uploads of a new file to the name to which that file was renamed."""
        self._state.db.executemany(
            "UPDATE uploads SET parent = ?, name = ? WHERE id = ? AND file = 0",
            [(parent, name, upload) for upload in uploads],
        )

    def _end(self, upload: Upload, principal: Principal, *, keep: bool) -> None:
        self.forget(upload.id)
        self._namespace.releases += 1
        self.overwrites.ended(
            upload.uid, upload.session, upload.parent, upload.name, is_refused=not keep, truncates=bool(upload.truncate)
        )
        if upload.file:
            self._namespace.forget_if_unused(upload.file)
        size = self._partials.release(upload.id)
        if size is None:
            return
        if not keep:
            self._partials.drop(upload.uid, upload.parent, upload.name)
        self._audit.record(
            "partial",
            user=principal.user,
            path=self._namespace.place(principal.user, upload.parent, upload.name).text,
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=size,
            outcome="kept" if keep else "dropped",
        )

    def add(self, upload: Upload) -> None:
        """Makes an upload live."""
        self._state.db.execute("INSERT INTO uploads VALUES (?,?,?,?,?,?,?,?,?,?,?)", upload)
        if upload.truncate and upload.base:
            self.overwrites.begun(upload.session, upload.file, upload.parent, upload.name)
            partial = self._partials.get(upload.uid, upload.parent, upload.name)
            if partial and partial.upload != upload.id and self._namespace.lookup(upload.parent, upload.name):
                self._partials.drop(upload.uid, upload.parent, upload.name)  # the overwrite starts over

    def while_live(self, upload: Upload, work: Callable[[], PublishValue]) -> PublishValue:
        """Returns `work()`, during which `get` and `live` find an upload that has no row. This saves the statements
        that would insert, read and delete the row of an upload that begins and ends in one entry.
        """
        self._transient = upload
        try:
            return work()
        finally:
            self._transient = None

    def go_on(self, upload: Upload, file: int, version: int) -> None:
        """Makes an upload that was just published live again, with the published version as its base."""
        self.add(upload._replace(file=file, base=version, truncate=0, exclusive=0))

    def forget(self, upload: int) -> None:
        """Deletes an upload's row and its sources, so that it is not live."""
        if self._transient is not None and self._transient.id == upload:
            self._transient = None
            return
        db = self._state.db
        db.execute("DELETE FROM uploads WHERE id = ?", (upload,))
        self._namespace.fresh.blocks.upload_ended(upload)
        if self._state.cache.may_have_rows["sources"]:
            db.execute("DELETE FROM sources WHERE upload = ?", (upload,))
            self.on_copy_end(upload)
