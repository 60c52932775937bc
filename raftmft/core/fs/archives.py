"""Completes the downloads of the files in a zip archive. Requires feature level 11.

A client can use an archive only if it has received all of it, and an archive can have more files than a session may
keep open. The read of each file therefore ends as soon as its bytes were sent, with the ending ARCHIVED, which
completes nothing. When the archive has ended, ArchiveEnded writes a second record for each file. Only that one can
trigger rules.
"""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter, Subject
from raftmft.core.command import Handlers
from raftmft.core.fs.commands import ArchiveEnded
from raftmft.core.fs.downloads import Downloads
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.rights import READ
from raftmft.core.names import check_path, path_text
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue
from raftmft.text.display import clipped

MAX_ARCHIVED_AT_ONCE = 64
"""Limits the files of one ArchiveEnded. With the longest paths, it still fits into a log entry."""


class Archives:
    """Applies ArchiveEnded."""

    def __init__(self, state: State, namespace: Namespace, downloads: Downloads, audit: AuditWriter) -> None:
        self._state = state
        self._namespace = namespace
        self._downloads = downloads
        self._audit = audit
        self.handlers: Handlers = {ArchiveEnded: self._ended}

    def _ended(self, command: ArchiveEnded) -> NoValue:
        who = session_of(self._state, command.session)
        if len(command.files) > MAX_ARCHIVED_AT_ONCE:
            raise Refuse(Code.INVALID, f"at most {MAX_ARCHIVED_AT_ONCE} files of an archive at once")
        for file in command.files:
            check_path(file.path)
            subject = Subject(file.id if self._is_readable(who, file.id, file.version) else 0)
            self._audit.record(
                "read_end",
                user=who.user,
                path=path_text(file.path),
                member=who.member,
                address=who.address,
                session=who.session,
                size=max(0, file.size),
                digest=clipped(file.digest),
                subject=subject if command.is_delivered else None,
                outcome="ok" if command.is_delivered else "connection lost",
            )
            if command.is_delivered:
                self._downloads.on_complete(who.session, who.member, path_text(file.path), max(0, file.size))
        return {}

    def _is_readable(self, who: Principal, file: int, version: int) -> bool:
        """Returns whether rules may act on a file: it is unchanged, and the user can still download it."""
        where = self._namespace.where(file, 0, b"") if self._namespace.is_current(file, version) else None
        return where is not None and bool(self._namespace.place(who.user, *where).rights & READ)
