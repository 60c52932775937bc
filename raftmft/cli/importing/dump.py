"""The JSON of SFTPGo's `dumpdata`: its shape, and what a user has once its groups are counted in.

Groups mean something else there: the primary one fills in what a user leaves open, and lists of all groups are joined.
Here all limits hold together, and a group's are shared by its members. So each user's are worked out, and are its own.
"""

from __future__ import annotations

import json
import posixpath
import re
from typing import Any

from raftmft.cli.importing.findings import DAY_S, Fields
from raftmft.core.errors import ConfigError
from raftmft.core.names import clipped

PRIMARY, SECONDARY, MEMBERSHIP = 1, 2, 3
MAX_NUMBER = 1 << 63
_FILTERS = {
    "allowed_ip": [str], "denied_ip": [str], "denied_login_methods": [str], "denied_protocols": [str],
    "two_factor_protocols": [str], "2fa_protocols": [str], "totp_config": {"enabled": bool, "protocols": [str]},
    "file_patterns": [{"path": str, "allowed_patterns": [str], "denied_patterns": [str]}],
    "access_time": [{"day_of_week": int, "from": str, "to": str}], "max_upload_file_size": int,
    "require_password_change": bool, "password_expiration": int, "is_anonymous": bool, "start_directory": str}
_SETTINGS = {
    "home_dir": str, "filesystem": {"provider": int}, "max_sessions": int, "quota_size": int, "quota_files": int,
    "upload_bandwidth": int, "download_bandwidth": int, "permissions": dict, "filters": _FILTERS, "expires_in": int}
FOLDER = {"name": str, "description": str, "mapped_path": str, "filesystem": {"provider": int}}
_MOUNT = {**FOLDER, "virtual_path": str, "quota_size": int, "quota_files": int}
GROUP = {"name": str, "description": str, "user_settings": _SETTINGS, "virtual_folders": [_MOUNT]}
USER = {
    **_SETTINGS, "username": str, "status": int, "expiration_date": int, "password": str, "has_password": bool,
    "public_keys": [str], "description": str, "email": str, "role": str, "created_at": int, "last_password_change": int,
    "groups": [{"name": str, "type": int}], "virtual_folders": [_MOUNT]}
_DUMP = {"users": [dict], "groups": [dict], "folders": [dict],
         "ip_lists": [{"type": int, "mode": int, "protocols": int}]}
_HARMLESS = set(
    "id uid gid updated_at last_login last_quota_update first_download first_upload used_quota_size used_quota_files "
    "used_upload_data_transfer used_download_data_transfer additional_info additional_emails oidc_custom_fields hooks "
    "tls_username tls_certs disable_fs_checks web_client allow_api_key_auth user_type external_auth_cache_time "
    "ftp_security default_shares_expiration max_shares_expiration recovery_codes".split())
"""Fields and filters that forbid nothing over SFTP."""
_KINDS = {str: "a text", int: "a whole number", bool: "true or false", list: "a list", dict: "an object"}


def parse(file: str, text: str) -> Fields:
    """The dump; also of a list of users or a single one, as SFTPGo's API gives them. Raises ConfigError."""
    try:
        value = json.loads(text, object_pairs_hook=_once_each)
        if isinstance(value, list) or "username" in value:
            value = {"users": value if isinstance(value, list) else [value]}
        if not isinstance(value.get("users"), list):
            raise ValueError("there is no list of users as in a dump of SFTPGo; raftmft's own files go to "
                             "raftmft apply")
        return shaped(value, _DUMP)
    except json.JSONDecodeError as error:
        raise ConfigError(f"{file}, line {error.lineno}, column {error.colno}: this is no JSON ({error.msg}); give the "
                          "dump as SFTPGo wrote it") from None
    except RecursionError:
        raise ConfigError(f"{file} is nested too deeply; give the dump as SFTPGo wrote it") from None
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None


def lines_of(text: str) -> dict[str, list[int]]:
    """For each list at the top of valid JSON, the lines on which its objects begin."""
    lines: dict[str, list[int]] = {}
    line, key, depth = 1, "users", int(text.lstrip().startswith("["))
    for match in re.finditer(r'"(?:[^"\\]++|\\.)*+"|[][{}\n]', text):
        token = match[0]
        if token == "{" and depth == 2:
            lines.setdefault(key, []).append(line)
        elif token[0] == '"' and depth == 1:
            key = token[1:-1]
        line += token == "\n"
        depth += (token in ("{", "[")) - (token in ("}", "]"))
    return lines


def shaped(value: Any, shape: Any, name: str = "") -> Any:
    """The value with all fields of the shape, empty where Go leaves them out. Others stay. Raises ValueError."""
    kind: Any = shape if isinstance(shape, type) else type(shape)
    value = kind() if value is None else value
    if kind is int and type(value) is float and value.is_integer():
        value = int(value)
    if type(value) is not kind or (kind is int and abs(value) > MAX_NUMBER):
        raise ValueError(f"{name} must be {_KINDS[kind]}; give the dump as SFTPGo wrote it")
    if isinstance(shape, list):
        return [shaped(item, shape[0], f"each of {name}") for item in value]
    if isinstance(shape, dict):
        return value | {key: shaped(value.get(key), inner, key) for key, inner in shape.items()}
    return value


def unknown_of(user: Fields) -> list[str]:
    """The fields and filters that are set, and are neither read nor known to be harmless."""
    return sorted(clipped(key, 64) for table, known in ((user, USER), (user["filters"], _FILTERS))
                  for key, value in table.items() if key not in known and key not in _HARMLESS and _is_set(value))


def with_groups(user: Fields, groups: dict[str, Fields]) -> Fields:
    """The user with what its groups give. Its permissions, virtual_folders and file_patterns are then tables by path.
    Raises ValueError.
    """
    whole = {**user, "permissions": {}, "virtual_folders": {}, "filters": {**user["filters"], "file_patterns": {}}}
    _add_paths(whole, user, user["virtual_folders"], with_root=True)
    for member in sorted(user["groups"], key=lambda member: member["type"]):
        if member["type"] == MEMBERSHIP:
            continue
        if member["name"] not in groups or member["type"] not in (PRIMARY, SECONDARY):
            raise ValueError(f"the group {clipped(member['name'], 64)} is not in the dump, or has no known type; dump "
                             "users, groups and folders together")
        group, is_primary = groups[member["name"]], member["type"] == PRIMARY
        settings, filters = group["user_settings"], whole["filters"]
        if is_primary:
            _add_primary(whole, settings)
        _add_paths(whole, settings, group["virtual_folders"], with_root=is_primary)
        for key, value in settings["filters"].items():
            if key == "file_patterns":
                continue
            if isinstance(value, list):
                filters[key] = shaped(filters.get(key), list, key) + value
            elif is_primary and not _is_set(filters.get(key)):
                filters[key] = value
    return whole


def filled(text: str, user: Fields) -> str:
    """The text with its placeholders replaced."""
    return text.replace("%username%", user["username"]).replace("%role%", user["role"])


def _add_primary(user: Fields, settings: Fields) -> None:
    user.update({key: value for key, value in settings.items()
                 if not user.get(key) and (isinstance(value, int) if key in _SETTINGS else key not in USER)})
    user["home_dir"] = filled(settings["home_dir"], user) or user["home_dir"]
    if settings["filesystem"]["provider"]:
        user["filesystem"] = settings["filesystem"]
    if settings["expires_in"] > 0 and not user["expiration_date"]:
        user["expiration_date"] = user["created_at"] + settings["expires_in"] * DAY_S * 1000
    if "/" in settings["permissions"]:  # the one path at which the group comes before the user
        user["permissions"].pop("/", None)


def _add_paths(user: Fields, settings: Fields, mounts: list[Fields], *, with_root: bool) -> None:
    permissions = [(path, shaped(words, [str], "permissions")) for path, words in settings["permissions"].items()]
    patterns = [(entry["path"], entry) for entry in settings["filters"]["file_patterns"]]
    for table, entries in ((user["permissions"], permissions), (user["filters"]["file_patterns"], patterns),
                           (user["virtual_folders"], [(mount["virtual_path"], mount) for mount in mounts])):
        for text, entry in entries:
            if not text.startswith("/"):
                raise ValueError("a path of permissions, file_patterns or virtual_folders must begin with /")
            path = posixpath.normpath("/" + filled(text, user).lstrip("/"))
            if with_root or path != "/":
                table.setdefault(path, entry)


def _is_set(value: Any) -> bool:
    return any(value.values()) if isinstance(value, dict) else bool(value)


def _once_each(pairs: list[tuple[str, Any]]) -> Fields:
    table: Fields = {}
    for key, value in pairs:
        if key in table:
            raise ValueError(f"an object has '{clipped(key, 64)}' twice; keep one of them")
        table[key] = value
    return table
