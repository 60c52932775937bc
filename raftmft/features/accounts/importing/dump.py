"""Parses the JSON of SFTPGo's `dumpdata`, and merges each user with its groups.

In SFTPGo the primary group fills in what a user leaves unset, and the lists of all groups are concatenated. Here all
limits apply together, and a group's limits are shared by its members. So the effective settings are computed for each
user and become the user's own.
"""

from __future__ import annotations

import json
import posixpath
import re
from dataclasses import dataclass, field
from typing import Any

from raftmft.errors import ConfigError
from raftmft.features.accounts.importing import schema
from raftmft.features.accounts.importing.findings import DAY_S, Fields
from raftmft.features.accounts.importing.placeholders import UnresolvedPath, filled, values_of
from raftmft.features.accounts.importing.schema import is_set, shaped, unknown_fields
from raftmft.text.display import clipped

PRIMARY = 1
SECONDARY = 2
MEMBERSHIP = 3
LIKE_SECONDS = range(10**9, 4 * 10**9)
_PRIMARY_ONLY = {
    "upload_data_transfer",
    "download_data_transfer",
    "total_data_transfer",
    "password_strength",
    "password_policy",
    "enforce_secure_algorithms",
}
"""Restrictions that cannot be carried over, and that members do not inherit from a secondary group."""


@dataclass(slots=True)
class EffectiveUser:
    """A user with what it inherits. `permissions`, `mounts` and `patterns` are keyed by path.

    `values` are those of its placeholders. `restrictions` cannot be carried over: name for --ignore -> reason.
    """

    fields: Fields
    values: dict[str, str]
    permissions: dict[str, list[str]] = field(default_factory=dict)
    mounts: dict[str, Fields] = field(default_factory=dict)
    patterns: dict[str, Fields] = field(default_factory=dict)
    restrictions: dict[str, str] = field(default_factory=dict)

    def add_unknown(self, fields: dict[str, str], owner: str = "") -> None:
        """Records the result of `unknown_fields` as restrictions. `owner` is like " of the group partners"."""
        for name, path in fields.items():
            self.restrictions.setdefault(name, f"{path}{owner} cannot be carried over")


def parse(file: str, text: str) -> Fields:
    """Parses a dump, or a list of users or a single user as SFTPGo's API returns them. Raises ConfigError."""
    try:
        value = json.loads(text, object_pairs_hook=_once_each)
        if isinstance(value, list) or "username" in value:
            value = {"users": value if isinstance(value, list) else [value]}
        if not isinstance(value.get("users"), list):
            raise ValueError(
                "there is no list of users as in an SFTPGo dump; for raftmft's own files, use raftmft apply"
            )
        return shaped(value, schema.DUMP)
    except json.JSONDecodeError as error:
        raise ConfigError(
            f"{file}, line {error.lineno}, column {error.colno}: invalid JSON ({error.msg}); give the "
            "dump as SFTPGo wrote it"
        ) from None
    except RecursionError:
        raise ConfigError(f"{file} is nested too deeply; give the dump as SFTPGo wrote it") from None
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None


def lines_of(text: str) -> dict[str, list[int]]:
    """For each list at the top of valid JSON, the lines on which its objects begin."""
    lines: dict[str, list[int]] = {}
    line = 1
    key = "users"
    depth = int(text.lstrip().startswith("["))
    for match in re.finditer(r'"(?:[^"\\]++|\\.)*+"|[][{}\n]', text):
        token = match[0]
        if token == "{" and depth == 2:
            lines.setdefault(key, []).append(line)
        elif token[0] == '"' and depth == 1:
            key = token[1:-1]
        line += token == "\n"
        depth += (token in ("{", "[")) - (token in ("}", "]"))
    return lines


def with_groups(given: Fields, groups: dict[str, Fields]) -> EffectiveUser:
    """Merges a shaped user with its groups, the primary one first. Raises ValueError."""
    if given["expiration_date"] in LIKE_SECONDS:
        raise ValueError("expiration_date looks like seconds; give milliseconds, as SFTPGo does")
    user = EffectiveUser({**given, "filters": dict(given["filters"])}, values_of(given))
    user.add_unknown(unknown_fields(given, schema.USER, without=("virtual_folders",)))
    _add_paths(user, given, given["virtual_folders"], None)
    for membership in sorted(given["groups"], key=lambda membership: membership["type"]):
        name = membership["name"]
        kind = membership["type"]
        if name in groups and kind in (PRIMARY, SECONDARY, MEMBERSHIP):
            _add_group(user, groups[name], kind)
        elif kind != MEMBERSHIP:
            raise ValueError(
                f"the group {clipped(name, 64)} is not in the dump, or has no known type; dump users, "
                "groups and folders together"
            )
    if user.fields["filesystem"]["provider"] not in schema.PROVIDERS:
        user.restrictions["provider"] = "filesystem.provider names an unknown kind of storage"
    return user


def _add_group(user: EffectiveUser, group: Fields, kind: int) -> None:
    skipped = ("virtual_folders", "user_settings") if kind == MEMBERSHIP else ("virtual_folders",)
    unknown = unknown_fields(group, schema.GROUP, without=skipped)
    user.add_unknown(
        {name: path for name, path in unknown.items() if kind == PRIMARY or name not in _PRIMARY_ONLY},
        f" of the group {group['name']}",
    )
    if kind == MEMBERSHIP:
        return
    settings = group["user_settings"]
    filters = user.fields["filters"]
    if kind == PRIMARY:
        _add_primary(user, settings)
    _add_paths(user, settings, group["virtual_folders"], kind)
    for key, shape in schema.FILTERS.items():
        if isinstance(shape, list):
            filters[key] = filters[key] + settings["filters"][key]
        elif shape is not schema.HARMLESS and kind == PRIMARY and not is_set(filters[key]):
            filters[key] = settings["filters"][key]


def _add_primary(user: EffectiveUser, settings: Fields) -> None:
    fields = user.fields
    fields.update({key: settings[key] for key in schema.LIMITS if not fields[key]})
    if settings["home_dir"]:
        fields["home_dir"] = _resolved(user, settings["home_dir"])
    if not fields["filters"]["start_directory"]:
        fields["filters"]["start_directory"] = _resolved(user, settings["filters"]["start_directory"]) or "/"
    if settings["filesystem"]["provider"]:
        fields["filesystem"] = settings["filesystem"]
        _resolved(user, " ".join(schema.locations(settings["filesystem"])))
    if settings["expires_in"] > 0 and not fields["expiration_date"]:
        fields["expiration_date"] = fields["created_at"] + settings["expires_in"] * DAY_S * 1000
    if "/" in settings["permissions"]:  # the only path at which the group takes precedence over the user
        user.permissions.pop("/", None)


def _add_paths(user: EffectiveUser, settings: Fields, mounts: list[Fields], kind: int | None) -> None:
    """Adds the entries for paths that have none yet. `kind` is the type of the group, or None for the user's own
    entries, whose paths SFTPGo takes literally.
    """
    permissions = [(path, shaped(words, [str], "permissions")) for path, words in settings["permissions"].items()]
    patterns = [(entry["path"], entry) for entry in settings["filters"]["file_patterns"]]
    tables: list[tuple[Fields, list[tuple[str, Any]]]] = [
        (user.permissions, permissions),
        (user.patterns, patterns),
        (user.mounts, [(mount["virtual_path"], mount) for mount in mounts]),
    ]
    for table, entries in tables:
        for text, entry in entries:
            if not text.startswith("/"):
                raise ValueError("a path of permissions, file_patterns or virtual_folders must begin with /")
            resolved = text if kind is None else _resolved(user, text)
            path = posixpath.normpath("/" + resolved.lstrip("/"))
            if resolved and (kind != SECONDARY or path != "/"):
                table.setdefault(path, entry)


def _resolved(user: EffectiveUser, text: str) -> str:
    """Fills in a group's setting. If a value is missing, SFTPGo refuses the login: records that and returns ""."""
    try:
        return filled(text, user.values)
    except UnresolvedPath as error:
        user.restrictions.setdefault("placeholders", f"a setting of its groups is left out, because {error}")
        return ""


def _once_each(pairs: list[tuple[str, Any]]) -> Fields:
    table: Fields = {}
    for key, value in pairs:
        if key in table:
            raise ValueError(f"an object has '{clipped(key, 64)}' twice; keep one of them")
        table[key] = value
    return table
