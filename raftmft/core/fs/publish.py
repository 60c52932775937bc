"""Publishes an upload: its content atomically becomes that of the file (docs/contract.md, promises 1, 2 and 4)."""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter, Subject
from raftmft.core.command import Handlers
from raftmft.core.fs.admission import NO_QUOTA, Admission, Space, Version, VersionSource
from raftmft.core.fs.attributes import check_attrs
from raftmft.core.fs.commands import Publish, PutFile, UploadTarget
from raftmft.core.fs.namespace import DIRECTORY, FILE, PERMISSION_BITS, EntryLocation, Namespace
from raftmft.core.fs.origins import UPLOAD, Origin
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.permissions import Principal, Quota, writer
from raftmft.core.identity.access.rights import ATTRIBUTES, OVERWRITE, WRITE, need
from raftmft.core.names import text_of
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import PublishValue

MAX_DIGEST_CHARS = 256


def check_file(command: Publish | PutFile, principal: Principal) -> None:
    """Raises Refuse unless a published file may have the command's depth, digest and attributes."""
    if command.manifest.depth > 1:
        raise Refuse(Code.INVALID, "a manifest of depth 2 is for checkpoints only")
    if len(command.digest) > MAX_DIGEST_CHARS:
        raise Refuse(Code.INVALID, f"a digest has at most {MAX_DIGEST_CHARS} characters")
    check_attrs(command.attrs, uid=principal.uid, gid=principal.uid)
    if command.attrs.size is not None and command.attrs.size != command.manifest.size:
        raise Refuse(Code.INVALID, "the size asked for is not the content's")


def version_of(
    command: Publish | PutFile,
    principal: Principal,
    source: VersionSource,
    place: EntryLocation,
    target: Upload | UploadTarget,
) -> Version:
    """Returns an upload as the version of a new file. Inspection wraps the handlers that publish one."""
    attrs = command.attrs
    mode = (target.mode if attrs.mode is None else attrs.mode) & PERMISSION_BITS
    return Version(
        source,
        place.tree,
        target.name,
        command.manifest,
        command.digest,
        principal.uid,
        mode,
        attrs.atime,
        attrs.mtime,
        rights=place.rights,
        is_inspected=True,
        session=principal.session,
    )


class Publisher:
    """Applies Publish. After a rejection the upload is still live, so that its node can retry or end it."""

    def __init__(
        self, state: State, namespace: Namespace, partials: Partials, uploads: Uploads, audit: AuditWriter
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials
        self._uploads = uploads
        self._audit = audit
        self._admission = Admission(state, namespace)
        self.handlers: Handlers = {Publish: self.publish}

    def publish(self, command: Publish) -> PublishValue:
        """Publishes an upload to the file that it is bound to, or to its name, where a file may exist by now."""
        principal = writer(self._state, command.session, self._namespace.visitors.check_upload)
        upload = self._uploads.live(command.upload, principal.session)
        self.check(command, principal)
        return self.finish(command, principal, upload)

    def write(
        self, command: Publish, principal: Principal, upload: Upload, origin: Origin = UPLOAD
    ) -> tuple[int, int, EntryLocation]:
        """Writes the content to a new or existing file, and returns its ID, mtime and location. Raises Refuse."""
        if command.base not in (0, upload.base) and not (upload.append and upload.file):
            raise Refuse(Code.INVALID, "only what is appended may go to another version than the one that was opened")
        if upload.file:
            parent, name = self._place_of_file(upload)
            file: int | None = upload.file
        else:
            parent = upload.parent
            name = upload.name
            file = self._file_in_the_way(principal, upload)
        if principal.is_visitor:
            self._namespace.visitors.check_new_file(principal, parent, name)
        self._uploads.check_settled(parent, name)
        place = self._namespace.place(principal.user, parent, name)
        version = version_of(command, principal, VersionSource(origin, principal.user, upload.id), place, upload)
        fresh = self._namespace.fresh
        undo = fresh.blocks.prepare_undo(principal, upload.opening, (parent, name), file or 0)
        if file is None:
            file = self._write_new(version, principal, upload, place)
        else:
            self._write_over(command, version, principal, upload, file, name, place)
        fresh.blocks.published(
            principal,
            upload.opening,
            (parent, name),
            file,
            command.manifest.size,
            is_fresh=fresh.published(principal, file, name, place.rights),
            undo=undo,
        )
        return file, self._state.now_s if version.mtime is None else version.mtime, place

    def finish(
        self, command: Publish, principal: Principal, upload: Upload, closed_at: int = 0, origin: Origin = UPLOAD
    ) -> PublishValue:
        """Publishes and audits an upload that has passed `check`.

        For a file that was pending inspection, `closed_at` is the Raft index of its CLOSE.
        """
        file, mtime, place = self.write(command, principal, upload, origin)
        self._uploads.forget(upload.id)
        self._audit.record(
            "publish",
            user=principal.user,
            path=place.text,
            target=place.label,
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=command.manifest.size,
            digest=command.digest,
            subject=Subject(file, closed_at),
        )
        value: PublishValue = {"file": file, "version": self._state.index, "mtime": mtime}
        if command.goes_on:
            self._uploads.go_on(upload, file, self._state.index)
            value["mode"] = self._namespace.permissions(file)
        return value

    def check(self, command: Publish, principal: Principal) -> None:
        """Raises Refuse if the command is malformed, its placement epoch is not current, or a queue is full."""
        self._uploads.check_content(command.manifest, command.placement)
        check_file(command, principal)
        if self._state.cache.may_have_rows["rules"] and (upload := self._uploads.get(command.upload)):
            size = command.manifest.size
            if not self._namespace.fresh.blocks.is_extension(upload.file, upload.id, size):
                self._uploads.check_queues(principal, upload.parent, upload.name, size)

    def _place_of_file(self, upload: Upload) -> tuple[int, bytes]:
        where = self._namespace.where(upload.file, upload.parent, upload.name)
        if where is None:
            raise Refuse(Code.NOT_FOUND, "the file was removed while it was being written")
        return where

    def _file_in_the_way(self, principal: Principal, upload: Upload) -> int | None:
        found = self._uploads.find(upload.parent, upload.name)
        if found is None:
            return None
        file, kind = found
        if kind == DIRECTORY:
            raise Refuse(Code.IS_A_DIRECTORY, f"{text_of(upload.name)} became a directory meanwhile")
        if upload.exclusive:
            raise Refuse(Code.EXISTS, f"{text_of(upload.name)} was made by another session meanwhile")
        if kind == FILE:
            return file
        # A symbolic link that was created during the upload is replaced, as by a rename, so that the last CLOSE wins
        # and the uploaded data is not lost.
        need(self._namespace.place(principal.user, upload.parent, upload.name).rights, OVERWRITE)
        self._namespace.unlink(upload.parent, upload.name, file)
        return None

    def _write_new(self, version: Version, principal: Principal, upload: Upload, place: EntryLocation) -> int:
        """Creates the file. bulk_apply.py must have the same effects."""
        partial = self._partials.get(principal.uid, upload.parent, upload.name)
        quota = self._quota(principal, upload, place)
        file = self._admission.store(version, Space(quota, version.content.size, 1, partial.size if partial else 0))
        if partial is not None or place.label:
            self._uploads.old_overwrites.displace_partials(principal.uid, file, upload.parent, upload.name)
            self._partials.drop_all(parent=upload.parent, name=upload.name)
        if self._state.cache.may_have_rows["attempts"]:
            self._uploads.overwrites.published(
                principal.uid, principal.session, 0, upload.parent, upload.name, is_replaced=True
            )
        self._namespace.add_name(upload.parent, upload.name, file, FILE)
        self._namespace.changed(upload.parent)
        return file

    def _quota(self, principal: Principal, upload: Upload, place: EntryLocation) -> Quota:
        """Without rights, the tree may not exist any more, and the admission fails before it needs the quota."""
        return self._namespace.quota(principal, place.tree, [upload.id]) if place.rights else NO_QUOTA

    def _write_over(
        self,
        command: Publish,
        version: Version,
        principal: Principal,
        upload: Upload,
        file: int,
        name: bytes,
        place: EntryLocation,
    ) -> None:
        manifest = command.manifest
        state = self._state
        old_size, old_version, mode, atime, maker = state.db.execute(
            "SELECT size, version, mode, atime, gid FROM inodes WHERE id = ?", (file,)
        ).fetchone()
        # After an fsync, an upload continues with the file that it has created, which still counts as new. An inline
        # upload has the same ID as the file and the version that it has published.
        is_new = upload.file >= upload.id and old_version == upload.base and maker == principal.uid
        fresh = self._namespace.fresh
        is_synced = upload.id <= upload.base == old_version
        is_own = fresh.may_rewrite(principal.uid, file, name, place.rights, is_being_written=True)
        is_new = is_new or (is_synced and fresh.may_continue(principal.uid, file, place.rights))
        is_block = fresh.blocks.is_extension(file, upload.id, manifest.size)
        is_restart = upload.truncate and fresh.blocks.may_restart(principal.uid, file)
        sets_mode = command.attrs.mode is not None and (is_new or place.rights & ATTRIBUTES)
        version = version._replace(
            file=file,
            replaced_bytes=old_size,
            mode=version.mode if sets_mode else mode & PERMISSION_BITS,
            atime=atime if version.atime is None else version.atime,
            needed_rights=WRITE if is_new or is_own or is_block or is_restart else OVERWRITE,
        )
        if upload.file and not upload.truncate and old_version != (command.base or upload.base):
            self._admission.admit(version, Space(NO_QUOTA, 0))  # the sender's limits and rights are reported first
            raise Refuse(Code.CONFLICT, f"{text_of(upload.name)} was changed by another session meanwhile")
        partial = self._partials.get(upload.uid, upload.parent, upload.name)
        if partial is not None and (
            (upload.file and partial.upload == upload.id)
            or self._namespace.lookup(upload.parent, upload.name) == (file, FILE)
        ):
            self._partials.drop(upload.uid, upload.parent, upload.name)
        self._admission.store(
            version,
            Space(self._quota(principal, upload, place), manifest.size, replaced=old_size),
            goes_on=is_synced or is_block or (is_own and not old_size),
            finisher=principal.uid if is_own else 0,
        )
        self._uploads.overwrites.published(
            principal.uid,
            principal.session,
            file,
            upload.parent,
            upload.name,
            is_replaced=bool(upload.truncate or not upload.file or not manifest.size),
        )
