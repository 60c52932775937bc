"""The values of this package. A *location* is a path that is the same for all users: /USER/path or /:FOLDER/path."""

from __future__ import annotations

import posixpath
import re
from dataclasses import fields
from typing import Any, NamedTuple

from raftmft.core.names import bytes_of
from raftmft.immutable import immutable

OPEN, RESOLVED, DISMISSED = MISS_STATES = ("open", "resolved", "dismissed")
MAX_COUNT = 1000
"""The most files that are counted for one deadline."""
_DIGIT = "[0-9]"
DATE_PLACEHOLDERS = {
    "date": f"{_DIGIT * 4}-{_DIGIT * 2}-{_DIGIT * 2}",
    "yyyy": _DIGIT * 4,
    "yy": _DIGIT * 2,
    "mm": _DIGIT * 2,
    "dd": _DIGIT * 2,
}
"""The placeholders of a name pattern, each with a pattern that matches all of its values."""
PLACEHOLDER = re.compile(r"\{\{(" + "|".join(DATE_PLACEHOLDERS) + r")\}\}")


@immutable
class Terms:
    """The part of an expectation's `spec` that the state machine interprets. The node interprets the rest.

    `folder` is a location or "", and equals `path` if that is absolute. `collect_s` is 0 for an expectation with
    deadlines.
    """

    enabled: bool = True
    names: str = "*"
    folder: str = ""
    user: str = ""
    min_count: int = 1
    min_bytes: int = 0
    window_s: int = 0
    collect_s: int = 0
    path: str = ""
    exclude: tuple[str, ...] = ()

    @classmethod
    def of(cls, spec: dict[str, Any]) -> Terms:
        """Picks the terms from a spec. Raises KeyError or TypeError if one is missing or has the wrong type."""
        spec = {"path": "", **spec, "exclude": tuple(spec.get("exclude", ()))}
        if any(type(spec[field.name]) is not type(field.default) for field in fields(cls)):
            raise TypeError("a term has the wrong type")
        if spec["path"].startswith("/") or (spec["path"] and spec["folder"].count("/") > 1):
            spec["folder"] = spec["path"] = posixpath.join(spec["folder"], spec["path"])
        return cls(*(spec[field.name] for field in fields(cls)))

    @property
    def names_of_any_date(self) -> str:
        """The name patterns, with a wildcard for each date placeholder."""
        return PLACEHOLDER.sub(lambda match: DATE_PLACEHOLDERS[match[1]], self.names)

    @property
    def partner(self) -> str:
        """The user whom a miss concerns: the sender, or else the owner of the home, or else ""."""
        return self.user or ("" if self.folder.startswith("/:") else self.folder[1:].partition("/")[0])

    @property
    def where(self) -> str:
        """The folder and the path, for messages."""
        return posixpath.join(self.folder, self.path) if self.path else self.folder

    def covers(self, location: str) -> bool:
        """Returns whether a location is the expectation's folder, or is below it."""
        return f"{location}/".startswith(f"{self.folder}/")


class StoredExpectation(NamedTuple):
    """An expectation. `version` is the Raft index at which it was last set, and `since_ms` is the time of that."""

    name: str
    version: int
    since_ms: int
    spec: dict[str, Any]
    terms: Terms


class DeadlinePeriod(NamedTuple):
    """The time in which files count for one deadline: after `opens_ms`, up to and including `deadline_ms`.

    `names` are the name patterns with that deadline's date filled in, and `label` is the deadline in local time. A
    `deadline_ms` of 0 means that there is no deadline.
    """

    opens_ms: int = 0
    deadline_ms: int = 0
    names: str = ""
    label: str = ""


class ExpectationProgress(NamedTuple):
    """The changing part of an expectation. It begins with the current DeadlinePeriod.

    - `files` counts the arrivals for the current deadline, or the files that wait to be collected.
    - `checked_ms` is the last deadline that was decided. Until `late_until_ms`, a file is taken as late for it.
    - `missing_since_ms` is the first deadline of the current run of misses, or 0 if the last deadline was met.
    - `taken_as_late` counts the files of this period that went to an earlier deadline although they could have been
      meant for this one, and `doubtful_misses` counts the consecutive misses with such files.
    - `dropped_ms` is the time of the last arrival that was not stored because a limit was reached.
    - `too_small` is the last file of this period that was below the minimum size.
    - `missed` counts all misses, including those that have been deleted.
    """

    name: str
    opens_ms: int
    deadline_ms: int
    names: str
    label: str
    files: int
    checked_ms: int
    late_until_ms: int
    missing_since_ms: int
    taken_as_late: int
    doubtful_misses: int
    dropped_ms: int
    too_small: str
    last_file: str
    last_ms: int
    missed: int


class Arrival(NamedTuple):
    """A finished upload. `file` is its location, and `user` is its sender."""

    file: str
    user: str
    size: int
    digest: str
    inode: int
    time_ms: int


class Miss(NamedTuple):
    """A miss of the expectation `name`. `text` describes it in one sentence, and `state` is one of MISS_STATES.

    `resolved_ms` and `resolution` say when and how it was resolved or dismissed. `file` is the location of a file that
    was not collected. `lacking` more files that match `names` resolve a missed deadline.
    """

    id: int
    name: str
    user: str
    deadline_ms: int
    text: str
    state: str = OPEN
    resolved_ms: int = 0
    resolution: str = ""
    file: str = ""
    names: str = ""
    lacking: int = 0


def name_of(location: str) -> bytes:
    """Returns the last name of a location."""
    return bytes_of(location.rpartition("/")[2])
