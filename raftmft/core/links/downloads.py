"""Counts the downloads of share links. The count is exact in the whole cluster, because it is decided in `apply`.

A download is counted before its first byte is sent. A request for a whole file or a zip is always a new download. A
request for a range *continues* a download, and is not counted, if all of these hold:

- The same visitor began that download, of the same version of the file, within CONTINUE_FOR_MS.
- The range has no byte that an earlier request of that download has delivered.
- If the range begins at the first byte, no earlier request of that download did.

Resuming and downloading in segments thus count once, but fetching the file again counts again, with or without ranges.
Only a reply that has arrived completely counts as delivered, because the server cannot know how much of an interrupted
one the client has kept. A download therefore allows only MAX_UNDELIVERED such requests. A reply of up to
SMALL_REPLY_BYTES counts as delivered at once, because the client would have it long before the report.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.ranges import Range, Ranges
from raftmft.core.identity.access.fields import SHARE
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.links.commands import ShareLinkDelivered, ShareLinkDownload
from raftmft.core.links.records import USED_UP, ShareLinkRecords
from raftmft.core.links.visitors import CONTINUE_FOR_MS, Visit, Visitors
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State

MAX_UNDELIVERED = 32
MAX_UNFINISHED = 200
"""How many unfinished downloads of one link are remembered. The oldest are forgotten first."""
MAX_RANGES = 64
SMALL_REPLY_BYTES = 64 << 10


class DownloadCounter:
    """Applies ShareLinkDownload and ShareLinkDelivered."""

    def __init__(self, state: State, records: ShareLinkRecords, namespace: Namespace, visitors: Visitors) -> None:
        self._state, self._records, self._namespace, self._visitors = state, records, namespace, visitors
        self.handlers: Handlers = {ShareLinkDownload: self._download, ShareLinkDelivered: self._delivered}

    def _download(self, command: ShareLinkDownload) -> dict[str, Any]:
        state, span = self._state, _checked(command.span)
        visit = self._visitors.visit(session_of(state, command.session), SHARE)
        who, link, found = visit.who, visit.link, self._visitors.find(visit, command.path)
        content = self._namespace.content(found.inode)
        version, size = (content[0], content[1].size) if content else (0, 0)
        if content and span and span != (0, size) and (download := self._continued(visit, version, span)):
            state.db.execute("UPDATE share_link_downloads SET requests = requests + 1, has_start = has_start OR ? "
                             "WHERE id = ?", (span[0] == 0, download))
            return self._admitted(download, span, size)
        if link.is_used_up:
            raise Refuse(Code.LIMIT, USED_UP)
        state.db.execute("UPDATE share_links SET downloads = downloads + 1, used_ms = ? WHERE id = ?",
                         (state.now_ms, link.id))
        state.db.execute("INSERT INTO share_link_downloads VALUES (?,?,?,?,?,?,?,1,'[]')",
                         (state.index, link.id, visit.visitor, version, size, state.now_ms, not span or span[0] == 0))
        state.db.execute("DELETE FROM share_link_downloads WHERE link = ?1 AND id <= (SELECT id FROM "
                         "share_link_downloads WHERE link = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)",
                         (link.id, MAX_UNFINISHED))
        number = f"{link.downloads + 1}{f' of {link.max_downloads}' if link.max_downloads else ''}"
        self._records.record(link, f"ok: link {link.id} download {number}{visit.by}", path=found.path,
                             member=who.member, address=who.address, session=who.session,
                             size=size if content else None)
        return self._admitted(state.index, span, size) if content else {"download": state.index}

    def _admitted(self, download: int, span: Range | None, size: int) -> dict[str, Any]:
        start, end = span or (0, size)
        if end - start > SMALL_REPLY_BYTES:
            return {"download": download}
        self._delivered(ShareLinkDelivered(download, span))
        return {"download": 0}

    def _continued(self, visit: Visit, version: int, span: Range) -> int:
        """Returns the ID of the download that a request for this range continues, or 0."""
        start, end = span
        for download, has_start, received in self._state.db.execute(
                "SELECT id, has_start, received FROM share_link_downloads WHERE link = ? AND visitor = ? AND "
                "version = ? AND since_ms > ? AND requests < ? ORDER BY id DESC",
                (visit.link.id, visit.visitor, version, self._state.now_ms - CONTINUE_FOR_MS, MAX_UNDELIVERED)
                ).fetchall():
            is_repeated = any(low < end and start < high for low, high in json.loads(received))
            if not is_repeated and (start or not has_start):
                return int(download)
        return 0

    def _delivered(self, command: ShareLinkDelivered) -> dict[str, Any]:
        db, span = self._state.db, _checked(command.span)
        row = db.execute("SELECT size, received FROM share_link_downloads WHERE id = ?", (command.download,)).fetchone()
        if row is None:
            return {}
        received = Ranges([*json.loads(row[1]), span or (0, row[0])])
        ranges = received.largest(MAX_RANGES + 1)
        # Forgetting a range would let the visitor fetch it again, so a download in too many pieces ends instead.
        if received.covers(row[0]) or len(ranges) > MAX_RANGES:
            db.execute("DELETE FROM share_link_downloads WHERE id = ?", (command.download,))
        else:
            db.execute("UPDATE share_link_downloads SET requests = requests - 1, received = ? WHERE id = ?",
                       (json.dumps(ranges), command.download))
        return {}


def _checked(span: Range | None) -> Range | None:
    if span is not None and not 0 <= span[0] < span[1] <= MAX_FILE_SIZE:
        raise Refuse(Code.INVALID, "the range of bytes is invalid")
    return span
