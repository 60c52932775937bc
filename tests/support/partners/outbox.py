"""A partner's directory in memory, with habits of real servers that can be combined.

It knows no protocol (outbox_servers.py), and remembers what has happened to each file that it has ever offered.
"""

from __future__ import annotations

import errno
import posixpath
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum

HOME = "/home"
DIRECTORY = "/home/out"
ARCHIVE = "/home/done"
FIRST_MTIME = 1_700_000_017


class Mailbox(StrEnum):
    """What becomes of a file that has been handed out."""

    OFF = "off"
    GONE = "gone"
    REFUSED = "refused"
    """It is still listed and can be deleted, but cannot be opened."""
    FAILING = "failing"
    """It is not listed, and each request about it fails with an error other than "not found"."""


class Sizes(StrEnum):
    EXACT = "exact"
    ZERO = "zero"
    TOO_SMALL = "too small"
    TOO_LARGE = "too large"
    ABSENT = "absent"


class Times(StrEnum):
    EXACT = "exact"
    ROUNDED = "rounded"
    """Listings show whole minutes, and requests about one file show seconds."""
    NOW = "now"
    """So that a test can be repeated, the clock advances by a second with each listing and `answers_per_s` answers."""
    ABSENT = "absent"


class Removals(StrEnum):
    """How the server answers a request to delete or move a file."""

    WORK = "work"
    REFUSED = "refused"
    PRETENDED = "pretended"


class Fate(StrEnum):
    """Where an offered file is."""

    AVAILABLE = "available"
    HANDED_OUT = "handed out"
    REMOVED = "removed by the client"
    WITHDRAWN = "withdrawn"
    OVERWRITTEN = "overwritten"


@dataclass
class Habits:
    """A test may change them between polls. A mailbox hands a file out with its last byte, or with `spends_on_open`
    when it is opened. A listing with more than `max_listed` entries is truncated, and the server says so.
    """

    mailbox: Mailbox = Mailbox.OFF
    spends_on_open: bool = False
    sizes: Sizes = Sizes.EXACT
    times: Times = Times.EXACT
    answers_per_s: int = 1
    shift_s: int = 0
    removals: Removals = Removals.WORK
    renames: Removals = Removals.WORK
    """It applies within DIRECTORY."""
    dates_renames: bool = False
    """A renamed file has a new time, as on a server that stores its files in a bucket."""
    max_listed: int | None = None


@dataclass(eq=False)
class Offer:
    """One delivery of a file. Each of its next downloads loses the connection at the next offset in `cuts`."""

    name: str
    content: bytes = field(repr=False)
    mtime: int
    is_link: bool = False
    cuts: list[int] = field(default_factory=list)
    fate: Fate = Fate.AVAILABLE
    listings: int = 0
    opens: int = 0
    was_cut: bool = False


class ConnectionCut(Exception):
    """The server must drop the connection."""


class Download:
    """An open file. It stays readable after a mailbox has handed the file out."""

    def __init__(self, outbox: Outbox, offer: Offer) -> None:
        self._outbox = outbox
        self.offer = offer
        self.cut_at = offer.cuts.pop(0) if offer.cuts else None
        self._is_cut = False

    def read(self, offset: int, size: int) -> bytes:
        """Returns b"" at the end of the file. Raises ConnectionCut."""
        end = offset + size
        if self.cut_at is not None:
            if self._is_cut or offset >= self.cut_at:
                self._is_cut = self.offer.was_cut = True
                raise ConnectionCut
            end = min(end, self.cut_at)
        content = self.offer.content
        if offset < len(content) <= end or not content:
            self._outbox.hand_out(self.offer)
        return content[offset:end]


class Outbox:
    """The files in DIRECTORY. The methods for servers take a client's paths, and raise OSError."""

    def __init__(self, habits: Habits | None = None) -> None:
        self.habits = habits or Habits()
        self.offers: list[Offer] = []
        self.was_truncated = False
        """Whether the latest listing was."""
        self.on_open = lambda: None
        self.before_changes: list[Callable[[], object]] = []
        """Each of the next requests to rename, move or delete a file first calls one of these."""
        self._current: dict[str, Offer] = {}
        self._has_archive = False
        self._clock_s = float(int(time.time()))
        self._archived: dict[str, Offer] = {}

    # --- for tests -------------------------------------------------------------------------------
    def put(self, name: str, content: bytes, *, mtime: int | None = None, is_link: bool = False) -> Offer:
        """Offers a file, in place of any other with this name. By default, it is a day newer than the previous one."""
        if (previous := self._current.get(name)) and previous.fate == Fate.AVAILABLE:
            previous.fate = Fate.OVERWRITTEN
        offer = Offer(name, content, mtime or FIRST_MTIME + 86_400 * len(self.offers), is_link)
        self.offers.append(offer)
        self._current[name] = offer
        return offer

    def withdraw(self, offer: Offer) -> None:
        offer.fate = Fate.WITHDRAWN
        self._drop(offer)

    def restore(self, offer: Offer) -> None:
        """Makes a file available again that was handed out or withdrawn."""
        offer.fate = Fate.AVAILABLE
        self._current[offer.name] = offer

    def visible(self) -> list[Offer]:
        """Returns the files that a complete listing shows."""
        return [self._current[name] for name in self.names()]

    def names(self) -> list[str]:
        """Returns their present names, which a client may have changed."""
        return [name for name, offer in sorted(self._current.items()) if not self._fails(offer)]

    # --- for servers -----------------------------------------------------------------------------
    def size_of(self, offer: Offer) -> int | None:
        size = len(offer.content)
        return {
            Sizes.EXACT: size,
            Sizes.ZERO: 0,
            Sizes.TOO_SMALL: size * 3 // 4,
            Sizes.TOO_LARGE: size * 5 // 4,
            Sizes.ABSENT: None,
        }[self.habits.sizes]

    def mtime_of(self, offer: Offer, *, in_listing: bool = False) -> int | None:
        if not in_listing:
            self._clock_s += 1 / self.habits.answers_per_s
        mtime = offer.mtime + self.habits.shift_s
        return {
            Times.EXACT: mtime,
            Times.ROUNDED: mtime - mtime % 60 if in_listing else mtime,
            Times.NOW: int(self._clock_s),
            Times.ABSENT: None,
        }[self.habits.times]

    def is_directory(self, path: str) -> bool:
        return absolute(path) in ("/", HOME, DIRECTORY, *[ARCHIVE] * self._has_archive)

    def make_directory(self, path: str) -> None:
        if absolute(path) != ARCHIVE:
            raise PermissionError(errno.EACCES, "Permission denied")
        self._has_archive = True

    def listing(self, path: str) -> tuple[dict[str, Offer], bool]:
        """Returns the files of a directory by their names, and whether the listing is truncated."""
        if not self.is_directory(path):
            raise _not_found()
        if absolute(path) != DIRECTORY:
            return dict(self._archived) if absolute(path) == ARCHIVE else {}, False
        self._clock_s += 1
        visible = self.names()
        listed = {name: self._current[name] for name in visible[: self.habits.max_listed]}
        for offer in listed.values():
            offer.listings += 1
        self.was_truncated = len(listed) < len(visible)
        return listed, self.was_truncated

    def find(self, path: str) -> Offer:
        directory, name = posixpath.split(absolute(path))
        if (offer := {DIRECTORY: self._current, ARCHIVE: self._archived}.get(directory, {}).get(name)) is None:
            raise _not_found()
        if self._fails(offer):
            raise _collected()
        return offer

    def open(self, path: str) -> Download:
        offer = self.find(path)
        if offer.fate == Fate.HANDED_OUT:
            raise _collected()
        offer.opens += 1
        self.on_open()
        if self.habits.spends_on_open:
            self.hand_out(offer)
        return Download(self, offer)

    def hand_out(self, offer: Offer) -> None:
        if self.habits.mailbox != Mailbox.OFF and offer.fate == Fate.AVAILABLE:
            offer.fate = Fate.HANDED_OUT
            if self.habits.mailbox == Mailbox.GONE:
                self._drop(offer)

    def remove(self, path: str, target: str | None = None) -> None:
        """Deletes a file, renames it, or moves it into ARCHIVE. Raises ConnectionCut."""
        if self.before_changes:
            self.before_changes.pop(0)()
        offer = self.find(path)
        name = posixpath.basename(path)
        if target is not None and posixpath.dirname(absolute(target)) == DIRECTORY:
            return self._rename(name, posixpath.basename(target))
        if self.habits.removals == Removals.REFUSED:
            raise PermissionError(errno.EACCES, "Permission denied")
        if target is not None and not (self._has_archive and posixpath.dirname(absolute(target)) == ARCHIVE):
            raise _not_found()
        if self.habits.removals == Removals.WORK:
            offer.fate = Fate.REMOVED
            del self._current[name]
            if target is not None:
                self._archived[posixpath.basename(target)] = offer

    def _rename(self, old: str, new: str) -> None:
        if self.habits.renames == Removals.REFUSED:
            raise PermissionError(errno.EACCES, "Permission denied")
        if self.habits.renames == Removals.WORK:
            self._current[new] = self._current.pop(old)
            self._current[new].mtime += 100 * self.habits.dates_renames

    def _drop(self, offer: Offer) -> None:
        """A client may have renamed the file."""
        self._current = {name: one for name, one in self._current.items() if one is not offer}

    def _fails(self, offer: Offer) -> bool:
        return offer.fate == Fate.HANDED_OUT and self.habits.mailbox == Mailbox.FAILING


def absolute(path: str) -> str:
    return posixpath.normpath(posixpath.join(HOME, path))


def _not_found() -> OSError:
    return FileNotFoundError(errno.ENOENT, "No such file or directory")


def _collected() -> OSError:
    return OSError(errno.EIO, "The message was collected earlier")
