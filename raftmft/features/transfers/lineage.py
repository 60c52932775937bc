"""Derives from a file's steps which content each rule got, and where that content may be now."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass, field
from typing import NamedTuple

from raftmft.core.audit.kinds import ON_FAILURE
from raftmft.features.transfers.database import first_key
from raftmft.features.transfers.indexing.actions import ADDED_TEXT, MAX_MOVES_FOLLOWED, REMOVED_TEXT
from raftmft.features.transfers.indexing.places import Places, follow_tree, mark_of, next_move
from raftmft.features.transfers.indexing.steps import ARRIVALS
from raftmft.features.transfers.model import Transfer
from raftmft.features.transfers.search import hex_of, transfer_at

_NEW_FILES = ("copied", "converted", "unpacked", "restored", "put back", "redirected")


@dataclass(slots=True)
class Content:
    """The bytes of an upload, or of a file that a rule has made from it.

    `versions` and `locations` say where to look. Without a digest, `versions` has only proven copies.
    """

    size: int
    digest: str
    versions: list[int] = field(default_factory=list)
    locations: set[str] = field(default_factory=set)


class Stay(NamedTuple):
    """A content at a location. `user` and `arrival` are of the last client's operation that brought it there, and
    `chain` has the rules that have passed it on since.
    """

    content: Content
    location: str
    before: str
    user: str
    chain: tuple[str, ...]
    raft_index: int
    time_ms: int
    arrival: int


class Lineage:
    """The history of the upload with the key `no`. `handled` has the (event, stay) pairs of each rule's first run."""

    def __init__(self, db: sqlite3.Connection, no: int) -> None:
        self._db = db
        self.no = no
        self.upload = transfer_at(db, no)
        upload = self.upload
        content = Content(
            upload.size or 0,
            upload.digest or "",
            [upload.record_index],
            {follow_tree(db, upload.location, upload.raft_index)[0]},
        )
        # The user may have been renamed while the upload awaited inspection.
        location, home = (
            follow_tree(db, one, upload.raft_index, upload.record_index)[0]
            for one in (upload.location, f"/{upload.user}")
        )
        self.first = Stay(content, location, "", home[1:], (), upload.record_index, upload.time_ms, upload.record_index)
        (origin,) = db.execute("SELECT origin FROM transfers WHERE no = ?", (no,)).fetchone()
        self._stays = {at: self.first._replace(location=at) for at in (origin or location, location)}
        self.contents = {(content.size, content.digest): content}
        self.handled: dict[str, list[tuple[int, Stay]]] = {}
        self.events: set[int] = set()
        self.resends: list[tuple[int, str]] = []
        """The time and the administrator of each."""
        self.forced: dict[str, int] = {}
        """The Raft index of each rule's last forced resend."""
        self.batches: dict[int, dict[str, Stay]] = {}
        self.copies: list[int] = []
        """The versions that rules have made, newest first."""
        self._replay()
        self.copies.reverse()

    def stay_at(self, location: str) -> Stay | None:
        """Returns the last of the upload's files that was at a location."""
        if location not in self._stays:
            for stay in list(self._stays.values()):
                for _ in range(MAX_MOVES_FOLLOWED):
                    move = next_move(self._db, stay.location, stay.raft_index)
                    if move is None or (target := move.apply(stay.location)) is None:
                        break
                    if move.is_of_user:
                        before = follow_tree(self._db, stay.before, stay.raft_index, move.idx + 1)[0]
                        stay = stay._replace(location=target, before=before, raft_index=move.idx)
                    else:
                        stay = Stay(stay.content, target, stay.location, move.user, (), move.idx, move.time, move.idx)
                    self._stays.setdefault(target, stay)
        return self._stays.get(location)

    def correction(self, stay: Stay) -> Transfer | None:
        """Returns the last upload that has brought other content to the location of a stay, or to the upload's own."""
        for one in (self.first, stay):
            location = follow_tree(self._db, one.location, one.raft_index)[0]
            place = Places(self._db, 0).last(location)
            mark = mark_of(one.content.digest)
            if place is not None and place.upload > self.no and not (mark and place.mark == mark):
                return transfer_at(self._db, place.upload)
        return None

    def _replay(self) -> None:
        rounds: dict[str, int] = {}
        for what, index, time, user, location, source, detail, event, size, digest in self._db.execute(
            "SELECT what, idx, time, user, location, source, detail, event, size, digest FROM steps "
            "WHERE owner = ? ORDER BY no",
            (self.no,),
        ):
            rule = user[len("rule:") :] if user.startswith("rule:") else ""
            if what in ("resent", "forced"):
                self.resends.append((time, user))
                self.forced |= {detail: index} if what == "forced" else {}
            elif what in ARRIVALS:
                before = (source and self.stay_at(source)) or self.first
                content = before.content
                if what in _NEW_FILES or rule:
                    key = (size or 0, hex_of(digest) or "")
                    content = self.contents.setdefault(key, Content(*key))
                if what in _NEW_FILES and (content.digest or what != "restored"):
                    content.versions.append(index)
                    self.copies += [index] * bool(rule)
                content.locations.add(follow_tree(self._db, location, index)[0])
                sender = before.user if rule or what in _NEW_FILES else user or before.user
                if not rule and sender != user:  # a stay has the name that its user had at its arrival
                    sender = follow_tree(self._db, f"/{sender}", before.arrival, index)[0][1:]
                chain = (*before.chain, rule) if rule else ()
                self._stays[location] = Stay(
                    content, location, source or "", sender, chain, index, time, before.arrival if rule else index
                )
            elif what in ("kept", "copied by client"):
                if (stay := self.stay_at(location) or self.first).content.digest:
                    stay.content.locations.add(follow_tree(self._db, location, index)[0])
                    stay.content.versions += [int(detail)] if detail else []
            elif event and rule and not detail.partition(": ")[2].startswith(ON_FAILURE):
                if rounds.setdefault(rule, len(self.resends)) == len(self.resends):
                    self._note_action(rule, event, location, detail.partition(": ")[2])
                self.events.add(event)

    def _note_action(self, rule: str, event: int, location: str, text: str) -> None:
        if event not in self.events and not self._is_of_download(event) and (stay := self.stay_at(location)):
            self.handled.setdefault(rule, []).append((event, stay))
        if text.startswith(ADDED_TEXT) and (stay := self.stay_at(location)):
            self.batches.setdefault(event, {})[location] = stay
        elif text.startswith(REMOVED_TEXT):
            self.batches.get(event, {}).pop(location, None)

    def _is_of_download(self, event: int) -> bool:
        return bool(self._db.execute("SELECT 1 FROM events WHERE id = ? AND transfer != owner", (event,)).fetchone())


def downloaded(db: sqlite3.Connection, no: int) -> tuple[int, Content]:
    """Returns the key of the transfer that has a download's timeline, and the content that was downloaded."""
    download = transfer_at(db, no)
    (upload,) = db.execute("SELECT upload FROM transfers WHERE no = ?", (no,)).fetchone()
    content = Content(-1 if download.size is None else download.size, download.digest or "")
    if has_upload := upload and upload >= first_key(db):
        content = Lineage(db, upload).contents.get((content.size, content.digest), content)
    content.locations.add(location_now(db, download)[0])
    return upload if has_upload else no, content


def location_now(db: sqlite3.Connection, download: Transfer) -> tuple[str, bool]:
    """Like `follow_tree` from the download's login on, because its end may be recorded after a rename or removal."""
    return follow_tree(db, download.location, download.session or download.record_index)
