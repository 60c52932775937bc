"""The fields of an SFTPGo dump, in the open-source and the Enterprise edition.

A shape is a type, a list of one shape, or a table of shapes. Each field is either read by the importer or listed as
harmless, which means that it restricts nothing over SFTP. Any other field that has a value counts as a restriction.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raftmft.features.accounts.importing.findings import Fields
from raftmft.text.display import clipped

MAX_NUMBER = 1 << 63
HARMLESS = None
"""The shape of a field whose value is not examined."""
PROVIDERS = range(8)
"""Local, S3, Google Cloud, Azure, encrypted local, SFTP, HTTP, FTP."""


def _harmless(names: str) -> Fields:
    return dict.fromkeys(names.split(), HARMLESS)


_RECORD = _harmless("id description created_at updated_at")
_USAGE = _harmless("used_quota_size used_quota_files last_quota_update")
_BUFFERS = "read_buffer_size write_buffer_size"
_PARTS = "upload_part_size upload_concurrency upload_part_max_time download_part_size download_concurrency"
_REMOTE = "endpoint username password skip_tls_verify equality_check_mode"
_LOCATIONS = ("endpoint", "bucket", "container", "username", "key_prefix", "prefix", "remote_directory")
_FILESYSTEM = {
    "provider": int,
    "redacted-secret": HARMLESS,
    "osconfig": _harmless(_BUFFERS),
    "cryptconfig": _harmless(f"{_BUFFERS} passphrase"),
    "s3config": _harmless(
        f"{_PARTS} download_part_max_time bucket key_prefix region endpoint access_key access_secret "
        "role_arn session_token sse_customer_key storage_class acl force_path_style skip_tls_verify "
        "checksum_algorithm"
    ),
    "gcsconfig": _harmless(
        f"{_PARTS} bucket key_prefix credentials automatic_credentials storage_class acl hns universe_domain"
    ),
    "azblobconfig": _harmless(
        f"{_PARTS} container key_prefix account_name account_key sas_url endpoint use_emulator access_tier"
    ),
    "sftpconfig": _harmless(
        f"{_REMOTE} prefix private_key key_passphrase fingerprints buffer_size socks_proxy "
        "socks_username socks_password disable_concurrent_reads disable_concurrent_writes"
    ),
    "httpconfig": _harmless(f"{_REMOTE} api_key remote_directory"),
    "ftpconfig": _harmless(f"{_REMOTE} tls_mode remote_directory"),
}
FILTERS = {
    "allowed_ip": [str],
    "denied_ip": [str],
    "denied_login_methods": [str],
    "denied_protocols": [str],
    "two_factor_protocols": [str],
    "2fa_protocols": [str],
    "web_client": [str],
    "totp_config": {"enabled": bool, "protocols": [str], **_harmless("config_name secret")},
    "file_patterns": [{"path": str, "allowed_patterns": [str], "denied_patterns": [str], "deny_policy": int}],
    "access_time": [{"day_of_week": int, "from": str, "to": str}],
    "max_upload_file_size": int,
    "require_password_change": bool,
    "password_expiration": int,
    "is_anonymous": bool,
    "start_directory": str,
    "custom1": str,
    "custom_placeholders": [str],
    "user_type": str,
    "external_auth_cache_time": int,
    "hooks": _harmless("external_auth_disabled pre_login_disabled check_password_disabled"),
    **_harmless("additional_emails recovery_codes disable_fs_checks pre_login_cache_time"),
    # These concern FTP, WebDAV, API keys and shares.
    **_harmless(
        "tls_username tls_certs ftp_security allow_api_key_auth default_shares_expiration "
        "max_shares_expiration allowed_share_paths denied_share_paths denied_share_scopes share_policy"
    ),
}
LIMITS = ("max_sessions", "quota_size", "quota_files", "upload_bandwidth", "download_bandwidth")
_SETTINGS = {
    "home_dir": str,
    "filesystem": _FILESYSTEM,
    "permissions": dict,
    "filters": FILTERS,
    **dict.fromkeys(LIMITS, int),
}
FOLDER = {
    **_RECORD,
    **_USAGE,
    **_harmless("users groups"),
    "name": str,
    "description": str,
    "role": str,
    "mapped_path": str,
    "filesystem": _FILESYSTEM,
}
MOUNT = {
    **FOLDER,
    "virtual_path": str,
    "quota_size": int,
    "quota_files": int,
    "subpath": str,
    "exposed_subpaths": [str],
}
GROUP = {
    **_RECORD,
    **_harmless("users admins"),
    "name": str,
    "description": str,
    "role": str,
    "user_settings": {**_SETTINGS, "expires_in": int},
    "virtual_folders": [MOUNT],
}
USER = {
    **_RECORD,
    **_USAGE,
    **_SETTINGS,
    "username": str,
    "status": int,
    "expiration_date": int,
    "password": str,
    "has_password": bool,
    "public_keys": [str],
    "description": str,
    "email": str,
    "role": str,
    "created_at": int,
    "last_password_change": int,
    "groups": [{"name": str, "type": int}],
    "virtual_folders": [MOUNT],
    **_harmless(
        "uid gid last_login first_download first_upload used_upload_data_transfer used_download_data_transfer "
        "additional_info additional_emails oidc_custom_fields pre_login_cache_time"
    ),
}
ROLE = {
    **_RECORD,
    **_harmless("admins users groups folders"),
    "name": str,
    "resource_isolation": bool,
    "settings": _harmless("storage_allowlist users_base_dir"),
}
IP_LIST_ENTRY = {**_RECORD, **_harmless("ipornet first last"), "type": int, "mode": int, "protocols": int}
_CONDITION = [{"pattern": str, "inverse_match": bool}]
EVENT_RULE = {
    **_RECORD,
    "name": str,
    "status": HARMLESS,
    "trigger": int,
    "conditions": {
        "fs_events": [str],
        **_harmless("provider_events schedules idp_login_event"),
        "options": {
            "names": _CONDITION,
            "group_names": _CONDITION,
            "role_names": _CONDITION,
            "protocols": [str],
            **_harmless("fs_paths provider_objects min_size max_size event_statuses concurrent_execution"),
        },
    },
    "actions": [
        {
            **_RECORD,
            **_harmless("name type order rules"),
            "options": dict,
            "relation_options": {"execute_sync": bool, **_harmless("is_failure_action stop_on_failure")},
        }
    ],
}
DUMP = {
    "version": int,
    "users": [dict],
    "groups": [dict],
    "folders": [dict],
    "roles": [dict],
    "ip_lists": [dict],
    "event_rules": [dict],
    **_harmless("admins api_keys shares event_actions"),
    "configs": {
        **_harmless("smtp acme branding oidc updated_at"),
        # These lists only enable further algorithms.
        "sftpd": _harmless("host_key_algos public_key_algos moduli kex_algorithms ciphers macs"),
    },
}
_KINDS = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "an object"}


def shaped(value: Any, shape: Any, name: str = "") -> Any:
    """Returns the value with every field that is read, empty where Go omits it. Other fields are kept as they are.

    Raises ValueError if a value has the wrong type.
    """
    kind: Any = shape if isinstance(shape, type) else type(shape)
    value = kind() if value is None else value
    if kind is int and type(value) is float and value.is_integer():
        value = int(value)
    if type(value) is not kind or (kind is int and abs(value) > MAX_NUMBER):
        raise ValueError(f"{name} must be {_KINDS[kind]}; give the dump as SFTPGo wrote it")
    if isinstance(shape, list):
        return [shaped(item, shape[0], f"each of {name}") for item in value]
    if isinstance(shape, dict):
        return value | {
            key: shaped(value.get(key), inner, key) for key, inner in shape.items() if inner is not HARMLESS
        }
    return value


def unknown_fields(value: Fields, shape: Fields, *, without: tuple[str, ...] = ()) -> dict[str, str]:
    """Returns the fields of a shaped value that are set but not in the shape, as name -> dotted path.

    The top-level fields in `without` are skipped.
    """
    rest = {key: inner for key, inner in value.items() if key not in without}
    return {clipped(path[-1], 64): clipped(".".join(path), 128) for path in _unknown(rest, shape, ())}


def locations(filesystem: Fields) -> list[str]:
    """Returns the settings that say where on a remote storage the files are. They may contain placeholders."""
    configs = [filesystem[name] for name, shape in _FILESYSTEM.items() if isinstance(shape, dict)]
    return [config[key] for config in configs for key in _LOCATIONS if isinstance(config.get(key), str)]


def is_set(value: Any) -> bool:
    """Whether the value differs from Go's zero value. A table with paths as keys is set even if its values are empty,
    since that is how SFTPGo says "nothing is allowed there".
    """
    pending = [value]
    while pending:
        value = pending.pop()
        if isinstance(value, dict) and not any(key.startswith("/") for key in value):
            pending.extend(value.values())
        elif value:
            return True
    return False


def _unknown(value: Any, shape: Any, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    if isinstance(shape, list):
        for item in value:
            yield from _unknown(item, shape[0], path)
    elif isinstance(shape, dict):
        for key, inner in value.items():
            if key in shape:
                yield from _unknown(inner, shape[key], (*path, key))
            elif is_set(inner):
                yield (*path, key)
