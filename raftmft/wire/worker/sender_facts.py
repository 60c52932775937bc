"""Reads from the replicated state what a sender's view (files/sender_view.py) differs in from the published files."""

from __future__ import annotations

import re

from raftmft.core.command import Path
from raftmft.core.fs.clients import ENDED, Client
from raftmft.core.fs.namespace import S_IFREG, Entry, Namespace
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.rights import LIST, WRITE
from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.core.rules.actions.tombstones import Tombstone, Tombstones
from raftmft.wire.worker.names import HIDDEN_SIZE, OLD_VERSION, PARTIAL, TAKEN, Caveat, Row

_RESUMES_BY_STAT = re.compile("^$|OpenSSH|dropbear|libssh|JSCH|paramiko|phpseclib", re.IGNORECASE)
"""SFTP clients that are known to download a whole file even if STAT has reported the size 0. Others, such as pscp,
would save an empty file, so they get the real size, and a resume from it is refused."""
_SKIPS_EQUAL_SIZE = re.compile("libssh|JSCH", re.IGNORECASE)
"""SFTP clients, including curl, whose resume reports success without opening a file that has the size of their own."""
NEVER_VERIFIES = re.compile("lftp", re.IGNORECASE)
"""Clients that ask for a size only before a transfer."""
_RESUMES_BY_LISTING = re.compile("FileZilla", re.IGNORECASE)


def _skips_equal_size(client: Client) -> bool:
    return client.protocol == FTPS or bool(_SKIPS_EQUAL_SIZE.search(client.software))


class SenderFacts:
    """`session` is always the one that asks, and `user` is its user. Paths have already been resolved once."""

    def __init__(self, namespace: Namespace, uploads: Uploads, tombstones: Tombstones) -> None:
        self._namespace, self._tombstones = namespace, tombstones
        self._overwrites, self._partials, self._clients = uploads.overwrites, uploads.partials, uploads.clients

    def of_entry(self, user: str, session: int, path: Path, entry: Entry, now_ms: int) -> Caveat | None:
        """Returns the caveat of a published file or a partial upload."""
        if entry["kind"] != "file" or (entry["id"] and not self._overwrites.may_exist()):
            return None
        resolved, uid = self._namespace.find(user, path), self._namespace.view(user).uid
        if not entry["id"]:
            may_look_finished = (_skips_equal_size(self._clients.of(session))
                                 and not self._partials.is_short(uid, resolved.parent, resolved.name))
            return Caveat(PARTIAL, entry["size"] - may_look_finished)
        overwrite = self._overwrites.get(uid, entry["id"], resolved.parent, resolved.name, now_ms)
        if overwrite is None or not entry["size"]:
            return None
        asking = self._clients.of(session)
        is_hidden = overwrite.hides_size and (asking.protocol == FTPS or _RESUMES_BY_STAT.search(asking.software))
        if not is_hidden:
            return Caveat(OLD_VERSION, entry["size"], overwrite.writer)
        partial = self._partials.get(uid, resolved.parent, resolved.name)
        return Caveat(OLD_VERSION, 0, overwrite.writer, partial.size if partial else 0)

    def of_tombstone(self, session: int, tombstone: Tombstone) -> Caveat | None:
        """Gives the size only to a session that can be part of the client's run that has uploaded the file.

        Returns None if the session must not find the tombstone at all, because some FTP clients resume from MLST.
        """
        asking, uploading = self._clients.of(session), self._clients.of(tombstone.session)
        has_ended = uploading == ENDED or uploading.protocol == HTTPS != asking.protocol  # it outlives its client
        is_later = session != tombstone.session and session > tombstone.version
        if is_later and has_ended and asking.protocol == FTPS:
            return None
        is_same_run = not (is_later and (has_ended or _skips_equal_size(asking)))
        return Caveat(TAKEN, tombstone.size if is_same_run and not NEVER_VERIFIES.search(asking.software) else None)

    def listing(self, user: str, session: int, path: Path, rows: list[Row], *, after: bytes, limit: int,
                now_ms: int) -> list[Row]:
        """Adds the sender's own entries to `rows`, which are the first `limit` published ones after a name."""
        asking = self._clients.of(session)
        directory, uid = self._namespace.find(user, path), self._namespace.view(user).uid
        if asking.protocol not in (SFTP, FTPS) or not directory.rights & WRITE:
            return rows
        # rclone verifies an FTP upload through any of its connections.
        senders = self._clients.sessions_of(uid, asking) if asking.protocol == FTPS else [session]
        own = self._tombstones.listed(uid, directory.inode, senders, after, limit, now_ms,
                                      with_waiting=not directory.rights & LIST)
        if _RESUMES_BY_LISTING.search(asking.software):
            own += self._partials.listed(uid, directory.inode, after, limit)
            hidden = self._overwrites.hidden_in(uid, directory.inode, now_ms)
            rows = [(row[0], HIDDEN_SIZE, *row[2:]) if row[0] in hidden else row for row in rows]
        if not own:
            return rows
        by_name: dict[bytes, Row] = {name: (name, size, uid, uid, S_IFREG | mode, mtime, mtime, 1)
                                     for name, size, mode, mtime in own}
        by_name.update((row[0], row) for row in rows)
        return [by_name[name] for name in sorted(by_name)[:limit]]
