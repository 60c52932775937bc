"""Finds in the transfer index who already has a file: its downloads, the actions of rules, and its copies."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.features.recalls.effects import MAX_EXAMINED
from raftmft.features.recalls.items import Item
from raftmft.features.transfers.builder import warnings_of
from raftmft.features.transfers.database import first_key
from raftmft.features.transfers.indexing.places import Places
from raftmft.features.transfers.model import OK, Transfer
from raftmft.features.transfers.search import hex_of, transfer_at
from raftmft.features.transfers.timeline import timeline_of
from raftmft.node.config.impact import Impact, some_of
from raftmft.text.display import actor_text

MAX_DOWNLOADS = 1000
MAX_ACTIONS = 10
DOWNLOAD = {
    "transfer": str,
    "time": str,
    "user": str,
    "link": (int, None),
    "visitor_email": (str, None),
    "address": str,
    "location": str,
    "complete": bool,
}
_WAS_OPENED = "merged IS NULL AND (took_records NOT NULL OR size NOT NULL)"
"""Excludes the downloads that were refused before a byte was sent."""


@dataclass(slots=True)
class Exposure:
    """`gaps` says why the other fields may be incomplete."""

    downloads: list[Transfer] = field(default_factory=list)
    actions: list[str] = field(default_factory=list)
    copies: set[str] = field(default_factory=set)
    gaps: list[str] = field(default_factory=list)

    def add_to(self, impact: Impact) -> None:
        """Adds the sentences to a preview."""
        impact.warnings += [f"The list of downloads and deliveries may be incomplete: {gap}." for gap in self.gaps]
        if self.copies:
            impact.warnings.append(f"Copies elsewhere are not changed: {some_of(self.copies)}.")
        impact.warnings += [f"{action}." for action in self.actions[:MAX_ACTIONS]]
        if len(self.actions) > MAX_ACTIONS:
            impact.warnings.append("Rules have run further actions; see raftmft transfer show.")
        groups: dict[tuple[str, bool], list[Transfer]] = {}
        for one in self.downloads:
            who = actor_text(one.user, one.link, one.visitor_email, one.visitor_name)
            groups.setdefault((who, one.result == OK), []).append(one)
        for (who, is_complete), downloads in groups.items():
            last = downloads[-1]
            times = f" {len(downloads)} times, last" * (len(downloads) > 1)
            time = iso(last.time_ms)[:19].replace("T", " ")
            impact.warnings.append(
                f"{'Already' if is_complete else 'Partly'} downloaded by {who}{times} at {time} UTC"
                f"{last.address and f' from {last.address}'}: {some_of({one.location for one in downloads})}."
            )
        if not self.downloads and not self.gaps:
            impact.lines.append("No finished or interrupted download of this content is recorded.")

    def document(self) -> dict[str, Any]:
        """Returns the keys for programs."""
        return {
            "history_complete": not self.gaps,
            "downloads": [
                dict(
                    zip(
                        DOWNLOAD,
                        (
                            one.id,
                            iso(one.time_ms),
                            one.user,
                            one.link,
                            one.visitor_email,
                            one.address,
                            one.location,
                            one.result == OK,
                        ),
                        strict=True,
                    )
                )
                for one in self.downloads
            ],
        }


def exposure_of(db: sqlite3.Connection, files: Sequence[Item]) -> Exposure:
    """Reads the index. What a rule has copied or unpacked from one upload counts as the same file."""
    found = Exposure(gaps=warnings_of(db))
    places = Places(db, 0)
    if len(files) > MAX_EXAMINED:
        found.gaps.append(f"only {MAX_EXAMINED:,} of {len(files):,} files were looked up")
    uploads = {file: _uploads(db, places, file) for file in files[:MAX_EXAMINED]}
    origins = sorted({one for some in uploads.values() for one in some})
    keys = set(_without_upload(db, list(uploads), origins[0]) if origins else ())
    for upload in filter(None, origins):
        keys.update(
            no
            for (no,) in db.execute(
                f"SELECT no FROM transfers WHERE upload = ? AND {_WAS_OPENED} ORDER BY idx DESC LIMIT ?",
                (upload, MAX_DOWNLOADS + 1),
            )
        )
        if upload >= first_key(db):
            found.copies.update(timeline_of(db, upload).locations)
        for what, location, detail in db.execute(
            "SELECT what, location, detail FROM steps WHERE owner = ? AND what IN "
            "('action ok', 'action sent', 'copied by client') ORDER BY no",
            (upload,),
        ):
            if what.startswith("action"):
                found.actions.append(f"{location}: {detail}")
            else:
                found.copies.add(location)
    if len(keys) > MAX_DOWNLOADS:
        found.gaps.append(f"only the last {MAX_DOWNLOADS:,} downloads are included")
    found.downloads = [transfer_at(db, no) for no in sorted(keys)[-MAX_DOWNLOADS:]]
    paths = {file.path for file in files}
    known = set(origins)
    found.copies -= paths
    if receivers := {
        actor_text(*who)
        for upload, location, *who in db.execute(
            "SELECT upload, location, user, link, email, name FROM archived LEFT JOIN sessions ON id = session"
        )
        if (upload in known if upload else location in paths)
    }:
        found.gaps.append(
            f"the content was sent to {some_of(receivers)} in a ZIP archive that is still in progress, "
            "or whose end was not recorded"
        )
    return found


def _uploads(db: sqlite3.Connection, places: Places, file: Item) -> set[int]:
    """Returns the uploads that have brought this content to the file's path. 0 stands for an unknown origin."""
    if (place := places.with_digest(file.path, file.digest, is_gone=not file.inode)) is None:
        return {0}
    return {
        place.upload,
        *(
            upload
            for (upload,) in db.execute(
                "SELECT upload FROM places WHERE directory = ? AND name = ? AND mark = ? AND mark != 0 AND ?",
                (place.directory, place.name, place.mark, file.size > 0),
            )
        ),
    }


def _without_upload(db: sqlite3.Connection, files: Sequence[Item], first: int) -> Iterator[int]:
    """Yields the downloads from the key `first` on that have no upload, such as those of imported files."""
    digests = {file.digest for file in files if file.digest and file.size}
    paths = {file.path for file in files if file.digest not in digests}
    for no, location, digest in db.execute(
        "SELECT no, coalesce(label, '/' || user || path), digest FROM transfers WHERE upload = 0 AND "
        f"idx >= coalesce((SELECT idx FROM transfers WHERE no = ?), 0) AND {_WAS_OPENED}",
        (first,),
    ):
        if location in paths or hex_of(digest) in digests:
            yield no
