"""Counts the downloads of share links. The count is exact in the whole cluster, because it is decided in `apply`.

A download is counted before its first byte is sent. A request is not counted if it repeats a download (repeats.py).
A request for a range *continues* a download, and is not counted, if all of these hold:

- The same visitor began that download, of the same version of the file, within CONTINUE_FOR_MS.
- The range has no byte that an earlier request of that download has delivered.
- If the range begins at the first byte, no earlier request of that download did.

Resuming and downloading in segments thus count once, but fetching the file again counts again, with or without ranges.
Only a reply that has arrived completely counts as delivered, because the server cannot know how much of an interrupted
one the client has kept. A download therefore allows only MAX_UNDELIVERED such requests. A reply of up to
SMALL_REPLY_BYTES counts as delivered at once, because the client would have it long before the report. It can
still be reported as cut, so from feature level 13, a download that it completes is only marked as finished.
"""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Handlers
from raftmft.core.fs.namespace import Namespace, Resolved
from raftmft.core.fs.ranges import Range, Ranges
from raftmft.core.identity.access.fields import SHARE
from raftmft.core.identity.access.permissions import session_of
from raftmft.core.links.commands import ShareLinkArchive, ShareLinkCut, ShareLinkDelivered, ShareLinkDownload
from raftmft.core.links.recipient_limits import (
    MAX_FILES_AT_ONCE,
    MAX_NAMES_AT_ONCE,
    OWN_USED_UP,
    RECIPIENTS_ONLY,
    RecipientLimits,
)
from raftmft.core.links.records import REPEATED, USED_UP, ShareLinkRecords
from raftmft.core.links.repeats import CONTINUE_FOR_MS, Unfinished, unfinished_of
from raftmft.core.links.visitors import Visit, Visitors
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

MAX_UNDELIVERED = 32
MAX_UNFINISHED = 200
"""How many unfinished downloads of one link are remembered."""
MAX_RANGES = 64
SMALL_REPLY_BYTES = 64 << 10


class _Request(NamedTuple):
    """A request whose end is reported, with the size of its file and the ranges that its download has delivered."""

    span: Range
    is_small: bool
    size: int
    received: list[Range]


class DownloadCounter:
    """Applies ShareLinkDownload, ShareLinkArchive, ShareLinkDelivered and ShareLinkCut."""

    def __init__(self, context: Context, records: ShareLinkRecords, namespace: Namespace, visitors: Visitors) -> None:
        self._state = context.state
        self._settings = context.settings
        self._records = records
        self._namespace = namespace
        self._visitors = visitors
        self.limits = RecipientLimits(context.state)
        self.handlers: Handlers = {
            ShareLinkDownload: self._download,
            ShareLinkArchive: self.archive,
            ShareLinkDelivered: self._delivered,
            ShareLinkCut: self._cut,
        }

    @property
    def _is_level_13(self) -> bool:
        return self._settings.level >= RELEASE_0_4

    def unfinished(self, link: int, keys: tuple[str, str]) -> list[Unfinished]:
        """Returns the downloads that the visitor with these keys has not completed, newest first."""
        return unfinished_of(self._state, link, keys, is_level_13=self._is_level_13)

    def may_follow_cut(self, command: ShareLinkDownload) -> bool:
        """Returns whether a request would use up a download only because an earlier one still seems to be running."""
        try:
            visit = self._visitors.visit(session_of(self._state, command.session), SHARE)
            inode = self._visitors.find(visit, command.path).inode
        except Refuse:
            return False
        if not (visit.link.max_downloads or visit.link.details.max_per_recipient) or (command.span and command.span[0]):
            return False
        earlier = [one for one in self.unfinished(visit.link.id, visit.keys) if one.inode == inode]
        return any(one.is_running and one.has_start for one in earlier) and not any(
            one.may_repeat(self._state.now_ms) for one in earlier
        )

    def archive(self, command: ShareLinkArchive, now_ms: int = 0) -> dict[str, Any]:
        """Applies the command. If its `download` is 0, this only reads, and answers for the time `now_ms`."""
        if len(command.paths) > MAX_FILES_AT_ONCE or sum(map(len, command.paths)) > MAX_NAMES_AT_ONCE:
            raise Refuse(Code.INVALID, "too many files are counted at once")
        visit = self._visitors.visit(session_of(self._state, command.session), SHARE)
        repeatable = self._repeatable(visit, now_ms)
        used_up = []
        for position, path in enumerate(command.paths):
            with suppress(Refuse):  # the file cannot be opened either
                if not self._take(visit, self._visitors.find(visit, path), command.download, repeatable):
                    used_up.append(position)
        return {"used_up": used_up}

    def _repeatable(self, visit: Visit, now_ms: int = 0) -> set[int]:
        return {
            one.id
            for one in self.unfinished(visit.link.id, visit.keys)
            if one.may_repeat(max(now_ms, self._state.now_ms))
        }

    def _take(self, visit: Visit, found: Resolved, download: int, repeatable: set[int]) -> bool:
        content = self._namespace.content(found.inode) if visit.link.details.max_per_recipient else None
        return not content or self.limits.take(visit.link, visit.email, found, content[0], download, repeatable)

    def _check_own_limit(self, visit: Visit, found: Resolved, download: int) -> None:
        """Counts a file toward the limit per recipient, if the link has one. Raises Refuse."""
        if visit.link.details.max_per_recipient:
            if not visit.email:
                raise Refuse(Code.PERMISSION, RECIPIENTS_ONLY)
            if not self._take(visit, found, download, self._repeatable(visit)):
                raise Refuse(Code.LIMIT, OWN_USED_UP)

    def _download(self, command: ShareLinkDownload) -> dict[str, Any]:
        state = self._state
        span = _checked(command.span)
        visit = self._visitors.visit(session_of(state, command.session), SHARE)
        who = visit.who
        link = visit.link
        found = self._visitors.find(visit, command.path)
        content = self._namespace.content(found.inode)
        version, size = (content[0], content[1].size) if content else (0, 0)
        has_start = not span or span[0] == 0
        earlier = [one for one in self.unfinished(link.id, visit.keys) if one.version == version]
        record = partial(
            self._records.record,
            link,
            path=found.path,
            member=who.member,
            address=who.address,
            session=who.session,
            size=size if content else None,
        )
        if content and span and span != (0, size) and (download := _continued(earlier, span)):
            state.db.execute(
                "UPDATE share_link_downloads SET requests = requests + 1, has_start = has_start OR ? WHERE id = ?",
                (has_start, download),
            )
        elif download := next(
            (one.id for one in earlier if one.inode == found.inode and one.may_repeat(state.now_ms)), 0
        ):
            self._check_own_limit(visit, found, download)
            state.db.execute(
                "UPDATE share_link_downloads SET requests = 1, has_start = ?, received = '[]', "
                "repeats = repeats + 1 WHERE id = ?",
                (has_start, download),
            )
            record(f"link {link.id}{REPEATED}{visit.by}")
        else:
            download = self._count(visit, version, size, has_start)
            self._check_own_limit(visit, found, download)
            number = f"{link.downloads + 1}{f' of {link.max_downloads}' if link.max_downloads else ''}"
            record(f"ok: link {link.id} download {number}{visit.by}")
        value = {"download": download}
        if self._is_level_13:
            value["id"] = download
            state.db.execute(
                "UPDATE share_link_downloads SET inode = ?, session = ?, running = 1 + running * "
                "EXISTS (SELECT 1 FROM sessions s WHERE s.id = share_link_downloads.session) WHERE id = ?",
                (found.inode, who.session, download),
            )
        if _is_small(version, span or (0, size)):
            self._delivered(ShareLinkDelivered(download, span))
            value["download"] = 0
        return value

    def _count(self, visit: Visit, version: int, size: int, has_start: bool) -> int:
        """Begins a new download, and returns its ID."""
        state = self._state
        link = visit.link
        if link.is_used_up:
            raise Refuse(Code.LIMIT, USED_UP)
        state.db.execute(
            "UPDATE share_links SET downloads = downloads + 1, used_ms = ? WHERE id = ?", (state.now_ms, link.id)
        )
        state.db.execute(
            "INSERT INTO share_link_downloads (id, link, visitor, version, size, since_ms, has_start, "
            "requests, received) VALUES (?,?,?,?,?,?,?,1,'[]')",
            (state.index, link.id, visit.keys[0], version, size, state.now_ms, has_start),
        )
        if self._settings.level >= RELEASE_0_5:
            state.db.execute(
                "UPDATE link_recipients SET downloads = downloads + 1 WHERE link = ? AND email = ?",
                (link.id, visit.email),
            )
        self._forget_excess(link.id)
        return int(state.index)

    def _forget_excess(self, link: int) -> None:
        """Forgets the oldest download: from level 13, among those that are over, or of the visitor who has most."""
        is_over = "is_finished OR since_ms <= ?" if self._is_level_13 else "0 * ?"
        rows = self._state.db.execute(
            f"SELECT id, visitor, {is_over} FROM share_link_downloads WHERE link = ?",
            (self._state.now_ms - CONTINUE_FOR_MS, link),
        ).fetchall()
        counts = Counter(visitor for _, visitor, over in rows if self._is_level_13 and not over)
        rows.sort(key=lambda row: (row[2], 0 if row[2] else counts[row[1]], -row[0]))
        for download, _, _ in rows[MAX_UNFINISHED:]:
            self._state.db.execute("DELETE FROM share_link_downloads WHERE id = ?", (download,))

    def _delivered(self, command: ShareLinkDelivered) -> dict[str, Any]:
        if (request := self._reported(command)) is None:
            return {}
        db = self._state.db
        received = Ranges([*request.received, request.span])
        ranges = received.largest(MAX_RANGES + 1)
        is_finished = received.covers(request.size)
        # Forgetting a range would let the visitor fetch it again, so a download in too many pieces ends instead.
        if (is_finished and not (request.is_small and self._is_level_13)) or len(ranges) > MAX_RANGES:
            db.execute("DELETE FROM share_link_downloads WHERE id = ?", (command.download,))
            return {}
        db.execute(
            "UPDATE share_link_downloads SET requests = requests - 1, received = ? WHERE id = ?",
            (json.dumps(ranges), command.download),
        )
        if self._is_level_13:
            db.execute(
                "UPDATE share_link_downloads SET running = max(0, running - 1), ended_ms = ?, is_finished = ? "
                "WHERE id = ?",
                (self._state.now_ms, is_finished, command.download),
            )
        return {}

    def _cut(self, command: ShareLinkCut) -> dict[str, Any]:
        if (request := self._reported(command)) is None:
            return {}
        db = self._state.db
        start, end = request.span
        if request.is_small:  # it was taken for delivered
            rest = Ranges(
                part for low, high in request.received for part in ((low, min(high, start)), (max(low, end), high))
            )
            db.execute(
                "UPDATE share_link_downloads SET requests = requests + 1, received = ?, is_finished = 0 WHERE id = ?",
                (json.dumps(rest.largest(MAX_RANGES + 1)), command.download),
            )
        db.execute(
            "UPDATE share_link_downloads SET running = max(0, running - ?), ended_ms = ? WHERE id = ?",
            (not request.is_small, self._state.now_ms, command.download),
        )
        return {}

    def _reported(self, command: ShareLinkDelivered | ShareLinkCut) -> _Request | None:
        span = _checked(command.span)
        row = self._state.db.execute(
            "SELECT version, size, received FROM share_link_downloads WHERE id = ?", (command.download,)
        ).fetchone()
        if row is None:
            return None
        version, size, received = row
        span = span or (0, size)
        return _Request(span, _is_small(version, span), size, json.loads(received))


def _continued(earlier: list[Unfinished], span: Range) -> int:
    """Returns the ID of the download that a request for this range continues, or 0."""
    start, end = span
    for download in earlier:
        is_repeated = any(low < end and start < high for low, high in json.loads(download.received))
        if download.requests < MAX_UNDELIVERED and not is_repeated and (start or not download.has_start):
            return download.id
    return 0


def _is_small(version: int, span: Range) -> bool:
    """Returns whether a reply counts as delivered at once. A zip archive has no version, and never does."""
    return bool(version) and span[1] - span[0] <= SMALL_REPLY_BYTES


def _checked(span: Range | None) -> Range | None:
    if span is not None and not 0 <= span[0] < span[1] <= MAX_FILE_SIZE:
        raise Refuse(Code.INVALID, "the range of bytes is invalid")
    return span
