"""Server-side copies (the copy-data extension): each is audited, and its source is kept until the upload ends."""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.admission import Space, check_size, check_space
from raftmft.core.fs.commands import CopyData
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.permissions import writer
from raftmft.core.identity.access.rights import OVERWRITE, WRITE, need
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import CopyValue


class DataCopies:
    """Applies CopyData."""

    def __init__(
        self, state: State, namespace: Namespace, partials: Partials, uploads: Uploads, audit: AuditWriter
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials
        self._uploads = uploads
        self._audit = audit
        self.handlers: Handlers = {CopyData: self.copy}

    def copy(self, command: CopyData) -> CopyValue:
        """Checks and audits a copy, and adds the source version to the upload's sources.

        Until this command, the open read protects that version from deletion; afterward, the upload does.
        """
        principal = writer(self._state, command.session)
        upload = self._uploads.live(command.upload, principal.session)
        row = self._state.db.execute(
            "SELECT inode, version, path, digest FROM opens WHERE id = ? AND session = ?",
            (command.open, principal.session),
        ).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, "the session does not have this file open")
        problem = command.content.problem()
        if problem is not None or not 0 <= command.size <= command.content.size:
            raise Refuse(Code.INVALID, problem or "more bytes copied than there are")
        # Some clients, such as OpenSSH's cp, ignore the result of CLOSE, so a copy that cannot be published fails here.
        place = self._namespace.place(principal.user, upload.parent, upload.name)
        if not place.rights & OVERWRITE:
            need(place.rights, WRITE)
        check_size(self._namespace.profiles.of(principal.user), command.size)
        quota = self._namespace.quota(principal, place.tree, [upload.id])
        check_space(Space(quota, command.size, replaced=self._replaced(upload)))
        inode, version, path, digest = row
        self._uploads.add_source(upload.id, inode, version, command.content)
        self._audit.record(
            "copy",
            user=principal.user,
            path=path,
            target=place.text,
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=command.size,
            digest=digest,
        )
        return {"version": version}

    def _replaced(self, upload: Upload) -> int:
        """Returns the bytes that currently count toward the quota but are freed when the upload is published."""
        content = self._namespace.content(upload.file) if upload.file else None
        partial = self._partials.get(upload.uid, upload.parent, upload.name)
        saved = partial.size if partial is not None and (not upload.file or partial.upload == upload.id) else 0
        return saved + (content[1].size if content is not None else 0)
