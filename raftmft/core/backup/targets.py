"""Backup targets as the replicated state describes them."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from typing import Any

from raftmft.core.command import RELEASE_0_4
from raftmft.immutable import immutable

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
"""A name has no dot or slash, so that commands can tell it from a file or a location."""
NAME_RULE = "a target's name must be a letter or digit, followed by up to 63 letters, digits, hyphens and underscores"
GENERATIONS = ("last", "hourly", "daily", "weekly", "monthly")
DEFAULT_VERIFY_EVERY_S = 30 * 86_400
MAX_VERIFY_EVERY_S = 3650 * 86_400


@dataclass(frozen=True, slots=True)
class TargetSettings:
    """What an administrator sets. It contains no secrets.

    `options` belong to the kind of location. `schedule` is in cron syntax, or "" for none. `keep` maps GENERATIONS to
    the number of snapshots to keep, and is empty if all are kept. `bandwidth` is in bytes per second for the whole
    cluster, or 0 for no limit. Runs read all content once in `verify_every_s`, unless that is 0.
    """

    location: str
    options: Mapping[str, str] = field(default_factory=dict)
    schedule: str = ""
    keep: Mapping[str, int] = field(default_factory=dict)
    append_only: bool = False
    bandwidth: int = 0
    verify_every_s: int = 0

    def encode(self) -> str:
        """Returns the canonical JSON form. It has `verify_every_s`, which needs feature level 13, only if set."""
        values = {name: value for name, value in asdict(self).items() if name in _TYPES or value}
        return json.dumps(values, sort_keys=True, separators=(",", ":"))

    @classmethod
    def decode(cls, text: str) -> TargetSettings:
        """Parses the result of `encode`. Raises ValueError."""
        values = json.loads(text)
        types = {name: type(value) for name, value in values.items()} if type(values) is dict else None
        if types not in (_TYPES, _TYPES | {"verify_every_s": int}):
            raise ValueError("the settings of a backup target are malformed")
        settings = cls(**values)
        if (
            any(type(value) is not str for value in settings.options.values())
            or settings.bandwidth < 0
            or any(
                name not in GENERATIONS or type(count) is not int or count < 1 for name, count in settings.keep.items()
            )
        ):
            raise ValueError("the settings of a backup target are out of range")
        if not 0 < values.get("verify_every_s", 1) <= MAX_VERIFY_EVERY_S:
            raise ValueError("the period of verification is out of range")
        return settings

    def describe(self) -> str:
        """Returns one line for the audit log."""
        keep = ", ".join(f"{self.keep[name]} {name}" for name in GENERATIONS if name in self.keep) or "all"
        return (
            f"{self.location}; schedule {self.schedule or 'none'}; keep {keep}; "
            f"bandwidth {self.bandwidth or 'unlimited'}"
            + "; append-only" * self.append_only
            + f"; verify every {self.verify_every_s} s" * bool(self.verify_every_s)
        )


_TYPES = {"location": str, "options": dict, "schedule": str, "keep": dict, "append_only": bool, "bandwidth": int}


@immutable
class BackupTarget:
    """A target and its health.

    - `version` is the Raft index of the last change to its settings.
    - `owner` is the cluster id under which this cluster last claimed the repository.
    - `due_ms` is the time for which the leader last started a job, or at which the schedule was set.
    - `good_snapshot` and `good_ms` identify the newest good snapshot, and are "" and 0 if there is none.
    - `failures` counts all failed jobs. `failed_runs` counts the runs that have failed since the last good one, the
      latest of them at `failed_ms`.
    - `errors` maps each kind of job whose latest one failed to its error.
    - `damaged` lists the snapshots that the latest verification found to be damaged.
    - `verified_ms` is the time up to which runs have read the packs that were due (repository/rotation.py).
    """

    name: str
    version: int
    settings: TargetSettings
    sealed: bytes = field(repr=False)
    owner: str
    added_ms: int
    due_ms: int
    pruned_ms: int
    good_snapshot: str
    good_ms: int
    failures: int
    failed_runs: int
    failed_ms: int
    errors: Mapping[str, str]
    damaged: Sequence[str]
    verified_ms: int = 0

    @classmethod
    def of(cls, row: Sequence[Any]) -> BackupTarget:
        """Builds a target from the values of `columns`."""
        values = dict(zip(_NAMES, row, strict=True))
        decoded = {
            "settings": TargetSettings.decode(values["settings"]),
            "errors": json.loads(values["errors"]),
            "damaged": json.loads(values["damaged"]),
        }
        return cls(**values | decoded)

    @property
    def error(self) -> str:
        """The errors of the latest jobs as one line, or "" if the latest job of each kind succeeded."""
        return "; ".join(self.errors.values())


_NAMES = [one.name for one in fields(BackupTarget)]


def columns(level: int) -> str:
    """Returns the SQL that selects the fields of a BackupTarget at a feature level."""
    return ", ".join("0" if name == "verified_ms" and level < RELEASE_0_4 else name for name in _NAMES)
