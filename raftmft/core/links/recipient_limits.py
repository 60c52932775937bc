"""Limits how often each recipient of a link can download each file. Requires feature level 14.

A count belongs to a verified address and a version of a file, whichever token, browser or name is used, and whether the
file is fetched by itself or in a zip archive. A visitor without an address gets nothing. Files are counted only while
the link has a limit. Mailing the link again increases the recipient's `renewed`, which starts new counts.

Each count names the download (downloads.py) that took the file last. While that one can be repeated (repeats.py),
another can take the file over without being counted, so the files of a cut archive can be fetched one by one.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from raftmft.core.fs.namespace import Resolved
from raftmft.core.identity.access.fields import SHARE
from raftmft.core.links.records import ShareLink
from raftmft.core.links.registry import MAX_DOWNLOADS
from raftmft.core.links.repeats import MAX_REPEATS
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.text.display import counted

OWN_USED_UP = "you have reached your maximum number of downloads; ask the sender to resend the link"
RECIPIENTS_ONLY = "only the recipients can use this link; open it from the message that was sent to you"
"""Callers recognize these rejections by their replicated texts, so they cannot be reworded."""
MAX_FILES_AT_ONCE = 200
"""Limits the paths of one ShareLinkArchive."""
MAX_NAMES_AT_ONCE = 4000
"""Limits the names in all paths of one ShareLinkArchive."""
MAX_LISTED = 1000
MAX_LISTED_PATH_BYTES = 1000
_OWN = "link = ? AND email = ? AND renewed = ?"


class Count(NamedTuple):
    """How often a recipient has downloaded a file, the ID of the last download, and how often that was taken over."""

    downloads: int = 0
    download: int = 0
    takeovers: int = 0

    def after(self, download: int, repeatable: Collection[int], most: int) -> Count | None:
        """Returns the count once a download, or a new one for 0, has taken the file. None means that it may not."""
        if download and download == self.download:
            return self
        if self.download in repeatable and self.takeovers < MAX_REPEATS:
            return Count(self.downloads, download, self.takeovers + 1)
        return Count(self.downloads + 1, download) if self.downloads < most else None


class RecipientLimits:
    """The counts of links that have a limit. `repeatable` has the IDs of the downloads that the visitor can repeat."""

    def __init__(self, state: State) -> None:
        self._state = state

    def count(self, link: ShareLink, email: str, inode: int, version: int) -> Count:
        """Returns a recipient's count of one file."""
        return Count(
            *self._state.db.execute(
                f"SELECT downloads, download, takeovers FROM link_counts WHERE {_OWN} AND inode = ? AND version = ?",
                (*self._key(link, email), inode, version),
            ).fetchone()
            or ()
        )

    def take(
        self, link: ShareLink, email: str, file: Resolved, version: int, download: int, repeatable: Collection[int]
    ) -> bool:
        """Counts a file if the limit allows it, and returns whether it does. With `download` 0, nothing is changed."""
        count = self.count(link, email, file.inode, version).after(download, repeatable, link.details.max_per_recipient)
        if count and download:
            path = b"/".join(file.path[len(link.path) :]) or file.name
            self._state.db.execute(
                "INSERT OR REPLACE INTO link_counts VALUES (?,?,?,?,?,?,?,?,?)",
                (*self._key(link, email), file.inode, version, path[:MAX_LISTED_PATH_BYTES], *count),
            )
        return count is not None

    def used_up(self, link: ShareLink, email: str, repeatable: Collection[int]) -> list[bytes]:
        """Returns the paths within the link that a recipient cannot download again, among MAX_LISTED counted files."""
        rows = self._state.db.execute(
            f"SELECT path, downloads, download, takeovers FROM (SELECT * FROM link_counts WHERE {_OWN} LIMIT ?) c "
            "CROSS JOIN inodes i ON i.id = c.inode AND i.version = c.version",
            (*self._key(link, email), MAX_LISTED),
        )
        return sorted(
            path for path, *count in rows if not Count(*count).after(0, repeatable, link.details.max_per_recipient)
        )

    def _key(self, link: ShareLink, email: str) -> tuple[int, str, int]:
        row = self._state.db.execute(
            "SELECT renewed FROM link_recipients WHERE link = ? AND email = ?", (link.id, email)
        ).fetchone()
        return link.id, email, row[0] if row else 0


def check_limit(most: int, kind: str, *, has_addresses: bool) -> None:
    """Raises Refuse unless a link can have this limit. 0 means none."""
    if not 0 <= most <= MAX_DOWNLOADS:
        raise Refuse(Code.INVALID, f"max_downloads_per_recipient must be 1 to {MAX_DOWNLOADS}, or null for no limit")
    if most and kind != SHARE:
        raise Refuse(Code.INVALID, "a request link has no downloads; omit max_downloads_per_recipient")
    if most and not has_addresses:
        raise Refuse(Code.INVALID, "a limit per recipient needs recipients; add some, or use max_downloads")


def limit_text(most: int) -> str:
    """Describes a limit for the audit log."""
    return f"at most {counted(most, 'download')} of each file per recipient" if most else "no limit per recipient"
