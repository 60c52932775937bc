"""Composes the timeline of a file from its upload, its stored steps, its downloads and the moves of its directories."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.audit.kinds import ENDED_BY_SERVER
from raftmft.core.audit.query import END
from raftmft.features.transfers.accounts import Accounts
from raftmft.features.transfers.database import first_key
from raftmft.features.transfers.globs import NamePattern
from raftmft.features.transfers.indexing.actions import MAX_MOVES_FOLLOWED
from raftmft.features.transfers.indexing.links import MAX_LINKS, links_at
from raftmft.features.transfers.indexing.places import Move, next_move
from raftmft.features.transfers.indexing.steps import ARRIVES, LEAVES, STEP_KINDS
from raftmft.features.transfers.model import DOWNLOAD, FAILED, OK, Timeline, TimelineStep, Transfer, id_text
from raftmft.features.transfers.search import pushed_as, transfer_at
from raftmft.text.amounts import size_text
from raftmft.text.display import actor_text

MAX_STEPS = 500
"""A longer timeline has its first and its last steps, half of each."""
MAX_CHANGES = 5000
"""The number of changes of location that are followed."""
MAX_LOCATIONS = 100
"""The number of a file's copies that are listed."""
_COLUMNS = "no, what, idx, time, user, session, location, source, detail, event, other"
_CHANGES = ", ".join(f"'{what}'" for what, kind in STEP_KINDS.items() if kind.effect)
_RANKS = {"rejected": 0, "kept": 2}
"""The order of one record's steps: the result of an inspection, the change, and then what retention has kept."""
_FOR_MANAGERS = (
    "published",
    "continued",
    "resumed",
    "resumes",
    "partial kept",
    "partial discarded",
    "partial expired",
    "renamed",
    "renamed pending",
    "moved",
    "linked",
    "copied by client",
    "replaced",
    "deleted",
    "restored",
)
"""The steps that say no more than their user knows."""


class _Stored(NamedTuple):
    no: int
    what: str
    idx: int
    time: int
    user: str
    session: int | None
    location: str
    source: str | None = None
    detail: str | None = None
    event: int | None = None
    other: int | None = None


def timeline_of(db: sqlite3.Connection, no: int, name: str = "") -> Timeline:
    """Returns the timeline of the transfer with a key. A download has the timeline of the upload that it read.

    With the pattern `name`, the steps after the first are only those of the matching files and of what became of them.
    """
    (upload,) = db.execute("SELECT upload FROM transfers WHERE no = ?", (no,)).fetchone()
    owner = upload if upload and upload >= first_key(db) else no
    first = transfer_at(db, owner)
    origin, index = db.execute("SELECT origin, idx FROM transfers WHERE no = ?", (owner,)).fetchone()
    was_held = db.execute("SELECT 1 FROM steps WHERE owner = ?1 AND no = ?1 AND what = 'held'", (owner,)).fetchone()
    was_stored = first.kind != DOWNLOAD and (first.result == OK or origin is not None) and not was_held
    is_shown = _selection(db, owner, NamePattern(name)) if name.strip("*") else lambda location: True
    db.create_function("is_shown", 1, is_shown)
    origin_shown = was_stored and is_shown(origin or first.location)
    trail = _Trail(db, owner, index, (origin or first.location) if origin_shown else None)

    stored = {*trail.moves}
    downloads = {no} - {owner}
    for order in ("ASC", "DESC"):
        stored.update(
            map(
                _Stored._make,
                db.execute(
                    f"SELECT {_COLUMNS} FROM steps WHERE owner = ? AND is_shown(location) ORDER BY no {order} LIMIT ?",
                    (owner, MAX_STEPS),
                ),
            )
        )
        downloads.update(
            one
            for (one,) in db.execute(
                "SELECT no FROM transfers WHERE upload = ? AND merged IS NULL AND "
                f"is_shown(coalesce(label, '/' || user || path)) ORDER BY idx {order} LIMIT ?",
                (owner, MAX_STEPS),
            )
        )
    # A download also reveals its link if the file arrived later, or an old log does not record its selection.
    links = sorted(trail.links | {link for one in downloads if (link := transfer_at(db, one).link)})
    for link in links[:MAX_LINKS]:
        stored.update(
            _Stored(*row)
            for row in db.execute(
                "SELECT no, what, idx, time, user, session, location, NULL, detail FROM link_steps WHERE link = ? AND "
                "no > ? ORDER BY no LIMIT ?",
                (link, owner, MAX_STEPS),
            )
        )
    entries = sorted(
        [*stored, *(_download(db, one) for one in downloads)],
        key=lambda one: (one.no, _RANKS.get(one.what, 1), one.location, one.what, one.other),
    )
    more = trail.is_cut or len(links) > MAX_LINKS or len(entries) >= MAX_STEPS
    if len(entries) >= MAX_STEPS:
        half = MAX_STEPS // 2 - 1
        entries = [*entries[:half], *(one for one in entries[half:-half] if one.other == no), *entries[-half:]]
    steps = [_step(db, one) for one in entries]
    begins = (
        _step(db, _download(db, owner))
        if first.kind == DOWNLOAD
        else _upload_step(first, origin, was_stored or was_held)
    )
    return Timeline(transfer_at(db, no), [begins, *steps], sorted(trail.locations), more)


def limited_timeline_of(db: sqlite3.Connection, no: int, accounts: Accounts) -> Timeline | None:
    """Returns what a manager's users did with the file of a transfer, or None if the transfer is not theirs.

    It selects steps instead of removing some from the whole timeline, so that not even `more` depends on other users.
    """
    db.create_function("is_seen", 2, accounts.sees)
    select = "SELECT no, upload, origin FROM transfers WHERE no = ? AND no >= ? AND is_seen(user, idx)"
    if (row := db.execute(select, (no, 0)).fetchone()) is None:
        return None
    owner, _, origin = db.execute(select, (row[1], first_key(db))).fetchone() or row
    first = accounts.shown(transfer_at(db, owner))
    entries = list(
        map(
            _Stored._make,
            db.execute(
                f"SELECT {_COLUMNS} FROM steps WHERE owner = ? AND what IN {_FOR_MANAGERS} AND is_seen(user, idx) "
                "AND session > 0 ORDER BY no DESC LIMIT ?",
                (owner, MAX_STEPS // 2),
            ),
        )
    )
    downloads = {
        one
        for (one,) in db.execute(
            "SELECT no FROM transfers WHERE upload = ? AND merged IS NULL AND is_seen(user, idx) "
            "ORDER BY idx DESC LIMIT ?",
            (owner, MAX_STEPS // 2),
        )
    }
    more = MAX_STEPS // 2 in (len(entries), len(downloads))
    entries += [_download(db, one) for one in (downloads | {no}) - {owner}]
    steps = [_download_step(first) if first.kind == DOWNLOAD else _upload_step(first, origin, first.result != FAILED)]
    for one in sorted(entries, key=lambda one: one.no):
        if one.what == DOWNLOAD and one.other:
            steps.append(_download_step(accounts.shown(transfer_at(db, one.other)))._replace(time_ms=one.time))
        else:
            is_other_seen = db.execute(select, (one.other, 0)).fetchone()
            steps.append(_step(db, one if is_other_seen else one._replace(other=None)))
    return Timeline(transfer_at(db, no), steps, [], more, is_limited=True)


def _selection(db: sqlite3.Connection, owner: int, pattern: NamePattern) -> Callable[[str], bool]:
    """Returns a test for the locations that match, and for those to which files went from there."""
    reached = {location for _, location in pushed_as(db, owner, pattern)}

    def is_shown(location: str) -> bool:
        return location in reached or pattern.matches(location)

    for index, location, source in db.execute(
        f"SELECT idx, location, source FROM steps WHERE owner = ? AND what IN ({_CHANGES}) ORDER BY no", (owner,)
    ):
        if is_shown(location) or (source and is_shown(source)):
            reached.add(location)
            for _ in range(MAX_MOVES_FOLLOWED):
                if (move := next_move(db, location, index)) is None or (location := move.apply(location)) is None:
                    break
                reached.add(location)
                index = move.idx
    return is_shown


class _Trail:
    """Replays the changes of a file's locations, with the moves of the directories above them in between."""

    def __init__(self, db: sqlite3.Connection, owner: int, index: int, origin: str | None) -> None:
        self._db = db
        self.locations: dict[str, Move | None] = {}
        """The current locations, each with the next move that affects it."""
        self.moves: list[_Stored] = []
        self.links: set[int] = set()
        """The links that were created for the file, or for a directory in which it was at that time."""
        self._arrivals: dict[str, int] = {}
        self.is_cut = False
        if origin is not None:
            self._arrive(origin, index)
        changes = db.execute(
            f"SELECT idx, what, location, source FROM steps WHERE owner = ? AND what IN ({_CHANGES}) "
            "AND is_shown(location) ORDER BY no LIMIT ?",
            (owner, MAX_CHANGES),
        ).fetchall()
        for changed_at, what, location, source in changes:
            self._move_until(changed_at)
            if STEP_KINDS[what].effect & LEAVES:
                self._leave(source or location, changed_at)
            if STEP_KINDS[what].effect & ARRIVES:
                self._arrive(location, changed_at)
        self._move_until(END)
        if len(changes) == MAX_CHANGES or len(self.moves) == MAX_CHANGES:
            self.is_cut = True
            self.locations.clear()  # they are out of date
        for location in self.locations:
            self.links.update(links_at(db, location, self._arrivals[location], END))

    def _leave(self, location: str, index: int) -> None:
        if location in self.locations:
            del self.locations[location]
            self.links.update(links_at(self._db, location, self._arrivals.pop(location), index))

    def _arrive(self, location: str, index: int) -> None:
        if len(self.locations) < MAX_LOCATIONS:
            self.locations[location] = next_move(self._db, location, index)
            self._arrivals.setdefault(location, index)
        else:
            self.is_cut = True

    def _move_until(self, index: int) -> None:
        while len(self.moves) < MAX_CHANGES:
            due = [(move.no, location, move) for location, move in self.locations.items() if move and move.idx < index]
            if not due:
                return
            _, location, move = min(due)
            self._leave(location, move.idx)
            who = (move.idx, move.time, move.user, move.session)
            if (target := move.apply(location)) is None:
                tree = f"folder {move.source[2:]}" if move.source.startswith("/:") else f"user {move.source[1:]}"
                self.moves.append(_Stored(move.no, "tree removed", *who, location, detail=tree))
            else:
                what = "user renamed" if move.is_of_user else "directory"
                self.moves.append(_Stored(move.no, what, *who, target, detail=move.source))
                self._arrive(target, move.idx)


def _download(db: sqlite3.Connection, no: int) -> _Stored:
    """Places a download where it began. Its end is recorded with a delay, often after the client's next operation."""
    began, time = db.execute(
        "SELECT no - coalesce(took_records, 0), time - coalesce(took_ms, 0) FROM transfers WHERE no = ?", (no,)
    ).fetchone()
    return _Stored(began, DOWNLOAD, 0, time, "", None, "", other=no)


def _step(db: sqlite3.Connection, stored: _Stored) -> TimelineStep:
    if stored.what == DOWNLOAD and stored.other is not None:
        return _download_step(transfer_at(db, stored.other))._replace(time_ms=stored.time)
    kind = STEP_KINDS[stored.what]
    rule = stored.user[len("rule:") :] if stored.user.startswith("rule:") else ""
    address, client, *visitor = (
        db.execute("SELECT address, client, link, email, name FROM sessions WHERE id = ?", (stored.session,)).fetchone()
        or (None,) * 5
    )
    who = f"rule {rule}" if rule else actor_text(stored.user, *visitor) or "the cluster"
    text = kind.text.format(who=who, location=stored.location, source=stored.source, detail=stored.detail)
    other = db.execute("SELECT idx, ordinal FROM transfers WHERE no = ?", (stored.other,)).fetchone()
    return TimelineStep(
        stored.time,
        stored.idx,
        kind.step,
        text,
        kind.state,
        "" if rule else stored.user,
        stored.location,
        address or "",
        client or "",
        rule,
        stored.event,
        id_text(*other) if other else None,
    )


def _upload_step(upload: Transfer, origin: str | None, was_received: bool) -> TimelineStep:
    location = origin or upload.location
    if was_received:
        text = f"Uploaded to {location} ({size_text(upload.size or 0)}) {_by(upload)}"
        return _own_step(upload, "uploaded", text, OK)._replace(location=location)
    step = "interrupted" if upload.reason in ("connection lost", ENDED_BY_SERVER) else "refused"
    what = "An upload" if upload.times == 1 else f"{upload.times} uploads"
    ending = "failed" if step == "refused" else "was interrupted" if upload.times == 1 else "were interrupted"
    return _own_step(
        upload, step, f"{what}{location and f' to {location}'} {_by(upload)} {ending}{_why(upload)}", FAILED
    )


def _download_step(download: Transfer) -> TimelineStep:
    if download.result == OK:
        text = f"Downloaded from {download.location} {_by(download)}" + (download.detail and f" ({download.detail})")
    else:
        what = "A download" if download.times == 1 else f"{download.times} downloads"
        text = f"{what}{download.location and f' of {download.location}'} {_by(download)} failed{_why(download)}"
    return _own_step(download, "downloaded", text, download.result)


def _own_step(transfer: Transfer, step: str, text: str, state: str) -> TimelineStep:
    return TimelineStep(
        transfer.time_ms,
        transfer.raft_index,
        step,
        text,
        state,
        transfer.user,
        transfer.location,
        transfer.address,
        transfer.client,
        "",
        None,
        transfer.id,
    )


def _by(transfer: Transfer) -> str:
    who = actor_text(transfer.user, transfer.link, transfer.visitor_email, transfer.visitor_name)
    return (
        f"by {who or 'several users'}"
        + (transfer.address and f" from {transfer.address}")
        + (transfer.client and f" with {transfer.client}")
    )


def _why(transfer: Transfer) -> str:
    return "".join(f": {text}" for text in (transfer.reason, transfer.detail) if text)
