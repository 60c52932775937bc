"""A pull job as the replicated state describes it.

Paths in the settings are text as `names.text_of` writes it, so they can contain any bytes. A *remote path* is bytes
with "/" between its names, and begins at the connection's directory unless it begins with a slash.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, fields
from functools import cached_property
from typing import Any

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, Path
from raftmft.core.identity.access.selector import checked_exclusions
from raftmft.core.names import MAX_NAME_BYTES, MAX_PATH_BYTES, bytes_of
from raftmft.immutable import immutable
from raftmft.text.display import clipped

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
NAME_RULE = "a job's name must have 1 to 64 letters, digits, '.', '_' or '-', and begin with a letter or digit"
KEEP, DELETE, MOVE = AFTER = ("keep", "delete", "move")
RENAME, REPLACE, SKIP = IF_EXISTS = ("rename", "replace", "skip")
TAKE = "take"
IF_UNCHANGED = (SKIP, TAKE)
NAME_PLACEHOLDER = "{{name}}"
STEM_PLACEHOLDER = "{{stem}}"
SOURCE_KIND = "pull"
"""The kind of a session's source, and of the owner of a resumable upload, that belongs to a job."""
DEFAULT_STABLE_FOR_S = 30
MAX_STABLE_FOR_S = 3600
DEFAULT_MAX_WAIT_S = 6 * 3600
MAX_MAX_WAIT_S = 366 * 86_400
MAX_TEXT_CHARS = 2048
LEVEL_13_DEFAULTS = {"max_wait_s": DEFAULT_MAX_WAIT_S, "if_unchanged": SKIP}
"""The settings that require feature level 13. Their defaults are not stored, so that older members read the rest."""
LEVEL_14_LISTS = ("exclude", "former_archives")
"""Likewise for feature level 14. They are empty by default."""
MAX_FORMER_ARCHIVES = 100


class InvalidSetting(ValueError):
    """One line about what is wrong with the setting `field`."""

    def __init__(self, field: str, text: str) -> None:
        super().__init__(text)
        self.field = field


@dataclass(frozen=True, kw_only=True)
class JobSettings:
    """What an administrator sets.

    `source` and `move_to` are remote directories, and `target` is a directory in the view of `user`. `patterns` is a
    list like "*.csv,!test*" for the names of files. A job without a `schedule` runs only on request. If there is a
    `marker`, `stable_for_s` applies only where the marker may be left over from an earlier file. A file that has
    waited for `max_wait_s` is a problem, unless that is 0. `if_unchanged` applies to a file that is listed with another
    time or path than a taken one, and has its content. `exclude` has the exclusions of a Selector. An *archive* is a
    directory that files are moved to, and the job enters neither `move_to` nor its `former_archives`.
    """

    connection: str
    user: str
    source: str = ""
    patterns: str = "*"
    recursive: bool = False
    target: str = "/"
    schedule: str = ""
    stable_for_s: int = DEFAULT_STABLE_FOR_S
    marker: str = ""
    after: str = KEEP
    move_to: str = ""
    if_exists: str = RENAME
    enabled: bool = True
    max_wait_s: int = DEFAULT_MAX_WAIT_S
    if_unchanged: str = SKIP
    exclude: tuple[str, ...] = ()
    former_archives: tuple[str, ...] = ()

    def encode(self) -> str:
        """Returns the JSON form."""
        return json.dumps(self._stored(), sort_keys=True)

    @classmethod
    def decode(cls, text: str) -> JobSettings:
        """Reverses `encode`. Raises ValueError."""
        values = json.loads(text)
        example = asdict(cls(connection="", user=""))
        defaults = LEVEL_13_DEFAULTS | dict.fromkeys(LEVEL_14_LISTS, ())
        if (
            type(values) is not dict
            or _types(defaults | _frozen(values)) != _types(example)
            or any(set(map(type, values[name])) != {str} for name in LEVEL_14_LISTS if name in values)
        ):
            raise ValueError("the settings of the job are malformed")
        return cls.of(values)

    @classmethod
    def of(cls, values: dict[str, Any]) -> JobSettings:
        """Builds settings from valid JSON values."""
        return cls(**_frozen(values))

    @cached_property
    def source_path(self) -> bytes:
        """The remote directory, without redundant slashes and dots."""
        return remote_path(self.source)

    @cached_property
    def move_path(self) -> bytes:
        """Like `source_path`, for `move_to`."""
        return remote_path(self.move_to)

    @cached_property
    def archive_paths(self) -> list[bytes]:
        """The current archive, if there is one, and then the former ones."""
        return [remote_path(one) for one in (self.move_to, *self.former_archives) if one]

    @cached_property
    def target_path(self) -> Path:
        """The names of the target directory."""
        return _names(bytes_of(self.target))

    def describe(self) -> str:
        """Returns the settings as one line for the audit log."""
        return ", ".join(f"{name}={value}" for name, value in self._stored().items() if value != "")

    def _stored(self) -> dict[str, Any]:
        return {
            name: list(value) if name in LEVEL_14_LISTS else value
            for name, value in asdict(self).items()
            if value != LEVEL_13_DEFAULTS.get(name, ())
        }

    @property
    def level(self) -> int:
        """The feature level that these settings require."""
        if self.exclude or self.former_archives:
            return RELEASE_0_5
        is_plain = all(getattr(self, name) == value for name, value in LEVEL_13_DEFAULTS.items())
        return PULL_JOBS if is_plain else RELEASE_0_4

    def check(self, level: int = RELEASE_0_5) -> None:
        """Raises InvalidSetting. It does not check the schedule, or that the connection and the user exist."""
        for name, value in asdict(self).items():
            if isinstance(value, str) and (len(value) > MAX_TEXT_CHARS or not _is_unicode(value)):
                raise InvalidSetting(name, f"a setting of a job is valid text of at most {MAX_TEXT_CHARS} characters")
        for name, choices in (("after", AFTER), ("if_exists", IF_EXISTS), ("if_unchanged", IF_UNCHANGED)):
            if getattr(self, name) not in choices:
                raise InvalidSetting(name, f"'{clipped(getattr(self, name), 64)}' is not one of {', '.join(choices)}")
        if not 0 <= self.stable_for_s <= MAX_STABLE_FOR_S:
            raise InvalidSetting("stable_for_s", "a job waits at most one hour for a file to stop changing")
        if not 0 <= self.max_wait_s <= MAX_MAX_WAIT_S:
            raise InvalidSetting("max_wait_s", "the limit is at most one year; give 0 for no limit")
        if not all(pattern.removeprefix("!") for pattern in self.patterns.split(",")) or "/" in self.patterns:
            raise InvalidSetting("patterns", "patterns apply to the names of files, like *.csv,!test*")
        for name in ("source", "target", "move_to"):
            _check_directory(name, getattr(self, name))
        self._check_marker()
        self._check_move(level)
        try:
            checked_exclusions(self.exclude)
        except ValueError as error:
            raise InvalidSetting("exclude", str(error)) from None
        if len(self.former_archives) > MAX_FORMER_ARCHIVES:
            raise InvalidSetting(
                "former_archives",
                f"a job remembers at most {MAX_FORMER_ARCHIVES}; replace them with "
                "their parent directory, using raftmft job set --former-archive",
            )
        for archive in self.former_archives:
            _check_directory("former_archives", archive)

    def _check_marker(self) -> None:
        literal = self.marker.replace(NAME_PLACEHOLDER, "", 1)
        if literal == self.marker:
            literal = literal.replace(STEM_PLACEHOLDER, "", 1)
        if self.marker and (not literal.strip(".") or re.search(r"[/\\\0{}*?]", literal)):
            raise InvalidSetting(
                "marker", "a marker is a name in the file's directory, like {{name}}.done, {{stem}}.ok or READY"
            )

    def _check_move(self, level: int) -> None:
        if self.after != MOVE:
            if self.move_to:
                raise InvalidSetting("move_to", "a directory to move files to is used only if they are to be moved")
            return
        if not self.move_to:
            raise InvalidSetting("move_to", "give the directory on the server that taken files are moved to")
        source = self.source_path.lower()
        archive = self.move_path.lower()
        if source == archive or (self.recursive and below(archive, source) is not None):
            raise InvalidSetting("move_to", "moved files could be taken again; move them to another directory")
        if level < RELEASE_0_5 and self.recursive and source.startswith(b"/") != archive.startswith(b"/"):
            raise InvalidSetting(
                "move_to",
                "a recursive job must recognize the directory that it moves files to, so "
                "begin either both remote directories with a slash or neither",
            )


@immutable
class StoredPullJob:
    """A job and its totals. `id` is never used again, and `version` is the Raft index of the last change.

    `uid` is the account that `settings.user` named when it was set. `due_ms` is the time for which the last scheduled
    run was started. If `retry_ms` is not 0, an extra run is due then, and `retries` counts those runs. `restored_ms` is
    when the cluster was last restored from a backup, or 0.

    `error` is that of the last run that was not cancelled. `failed_runs` counts the failures since the last success,
    and `failures` all of them. `records` is the number of the job's file records. `location` is where the target
    led when an administrator last chose it (locations.py).
    """

    id: int
    name: str
    version: int
    settings: JobSettings
    uid: int
    added_ms: int
    due_ms: int
    retry_ms: int
    retries: int
    restored_ms: int
    error: str
    succeeded_ms: int
    failed_runs: int
    failures: int
    taken_files: int
    taken_bytes: int
    taken_ms: int
    records: int
    location: str

    @classmethod
    def of(cls, row: Sequence[Any]) -> StoredPullJob:
        """Builds a job from the values of COLUMNS."""
        values = dict(zip(_NAMES, row, strict=True))
        values["settings"] = JobSettings.of(json.loads(values["settings"]))
        return cls(**values)

    @property
    def session_source(self) -> str:
        """The source of the job's sessions, and the owner of its resumable uploads."""
        return f"{SOURCE_KIND}:{self.id}"


_NAMES = [one.name for one in fields(StoredPullJob)]
COLUMNS = ", ".join(_NAMES)


def remote_path(text: str) -> bytes:
    """Returns the remote path that a setting names. Raises ValueError for a stray backslash."""
    path = bytes_of(text)
    return b"/" * path.startswith(b"/") + b"/".join(_names(path))


def joined(directory: bytes, *names: bytes) -> bytes:
    """Returns the remote path of something below a remote directory."""
    return b"/".join((directory.rstrip(b"/"), *names)) if directory and names else directory or b"/".join(names)


def below(directory: bytes, path: bytes) -> Path | None:
    """Returns the names that lead from a remote directory to a remote path, or None if the path is not below it."""
    prefix = directory.rstrip(b"/") + b"/" if directory else b""
    if not path.startswith(prefix) or path == prefix or (not directory and path.startswith(b"/")):
        return None
    return tuple(path[len(prefix) :].split(b"/"))


def rebased(path: bytes, old: bytes, new: bytes) -> bytes | None:
    """Returns a remote path with the directory `new` in the place of `old`, or None if it does not begin with that."""
    names = () if path == old else below(old, path)
    return None if names is None else joined(new, *names)


def ancestors(path: bytes) -> Iterator[bytes]:
    """Yields the directories above a remote path. The last one is b"/" or b""."""
    while path not in (b"", b"/"):
        parent, slash, _ = path.rpartition(b"/")
        yield (path := parent or slash)


def no_job(name: str) -> str:
    """Returns the error message for an unknown job."""
    return f"there is no job {clipped(name)}; see raftmft job list"


def _names(path: bytes) -> Path:
    return tuple(name for name in path.split(b"/") if name not in (b"", b"."))


def _frozen(values: dict[str, Any]) -> dict[str, Any]:
    return {name: tuple(value) if type(value) is list else value for name, value in values.items()}


def _types(values: dict[str, Any]) -> dict[str, type]:
    return {name: type(value) for name, value in values.items()}


def _is_unicode(text: str) -> bool:
    return not any(0xD800 <= ord(character) <= 0xDFFF for character in text)


def _check_directory(field: str, text: str) -> None:
    try:
        path = bytes_of(text)
    except ValueError:
        raise InvalidSetting(field, "separate directories with '/', and write a backslash in a name twice") from None
    if b".." in _names(path):
        raise InvalidSetting(field, "a directory cannot contain '..'; give its path from the top instead")
    if (
        re.search(rb"[\0\r\n]", path)
        or len(path) > MAX_PATH_BYTES
        or any(len(name) > MAX_NAME_BYTES for name in _names(path))
    ):
        raise InvalidSetting(field, f"a directory has names of at most {MAX_NAME_BYTES} bytes, without line breaks")
