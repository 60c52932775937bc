"""Subpaths, placeholders, patterns and unknown fields of an SFTPGo dump never give a user more than it had."""

from __future__ import annotations

from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from raftmft.core.identity.access.patterns import name_fits
from raftmft.features.accounts.importing.findings import Fields, Findings
from tests.support.accounts.import_samples import HASH, SECRET, found_in, mistake_in, said
from tests.support.accounts.sftpgo_dumps import POOL, dump, user

pytestmark = pytest.mark.slow

PRIMARY, SECONDARY, MEMBERSHIP = ([{"name": "g", "type": kind}] for kind in (1, 2, 3))
FILESYSTEM = {
    "provider": 0,
    "osconfig": {},
    "s3config": {"access_secret": {}},
    "gcsconfig": {"credentials": {}},
    "azblobconfig": {"account_key": {}, "sas_url": {}},
    "cryptconfig": {"passphrase": {}},
    "sftpconfig": {"password": {}, "private_key": {}, "key_passphrase": {}},
    "httpconfig": {"api_key": {}},
}
STAMPS = {"id": 3, "created_at": 1_700_000_000_000, "updated_at": 1_700_000_000_000}


def mounts(found: Findings, name: str = "acme") -> dict[str, tuple[str, str, str]]:
    return {
        grant["at"]: (grant["folder"], grant.get("subdirectory") or "/", grant["rights"])
        for grant in found.users[name].fields.get("grants", ())
        if grant["path"] == "/"
    }


def is_enabled(found: Findings, name: str = "acme") -> bool:
    return bool(found.users[name].fields.get("enabled", True))


def through_group(folder: Path, mount: Fields, **more: Any) -> Findings:
    groups = [{"name": "g", "virtual_folders": [POOL | mount]}]
    return found_in(dump(folder, user(groups=SECONDARY, **more), groups=groups))


@pytest.fixture
def full() -> Fields:
    """Every level of a dump, with the values that SFTPGo writes for an ordinary configuration."""
    filters = {
        "hooks": {"external_auth_disabled": True, "pre_login_disabled": False},
        "tls_username": "None",
        "web_client": ["shares-disabled"],
        "denied_protocols": ["FTP"],
        "enforce_secure_algorithms": False,
        "password_policy": {},
        "denied_share_paths": ["/pool"],
    }
    limits = {"max_sessions": 0, "quota_size": 0, "upload_data_transfer": 0, "total_data_transfer": 0}
    storage = FILESYSTEM | {
        "provider": 1,
        "s3config": {
            "bucket": "b",
            "region": "r",
            "key_prefix": "pool/",
            "access_secret": {"status": "Plain", "payload": SECRET},
        },
    }
    folder = {
        "id": 2,
        "name": "pool",
        "used_quota_size": 9,
        "used_quota_files": 1,
        "last_quota_update": 5,
        "users": ["acme"],
        "groups": ["g"],
        "filesystem": storage,
    }
    mount = folder | {"virtual_path": "/pool", "quota_size": 0, "quota_files": 0}
    whole = {
        "version": 17,
        "folders": [folder],
        "roles": [STAMPS | {"name": "r", "users": ["acme"]}],
        "users": [
            user(
                **STAMPS,
                **limits,
                password=HASH,
                has_password=True,
                uid=7,
                last_login=5,
                role="r",
                filesystem=FILESYSTEM,
                groups=PRIMARY,
                virtual_folders=[mount],
                filters=filters
                | {
                    "totp_config": {"secret": {}},
                    "file_patterns": [{"path": "/", "deny_policy": 0}],
                    "additional_emails": ["a@example.com"],
                    "custom_placeholders": ["x"],
                },
            ),
            user("other", password=HASH),
        ],
        "groups": [
            STAMPS
            | {
                "name": "g",
                "users": ["acme"],
                "admins": ["root"],
                "user_settings": limits
                | {"home_dir": "", "permissions": None, "filesystem": FILESYSTEM, "filters": filters},
            }
        ],
        "admins": [{"username": "root"}],
        "api_keys": [],
        "shares": [],
        "event_actions": [{"name": "mail"}],
        "event_rules": [
            STAMPS
            | {
                "name": "notify",
                "status": 1,
                "trigger": 1,
                "conditions": {"fs_events": ["upload"], "options": {"names": [{"pattern": "ac*"}]}},
                "actions": [
                    {
                        "name": "mail",
                        "type": 3,
                        "order": 1,
                        "options": {"email_config": {"subject": "s"}, "icap_config": {}},
                        "relation_options": {
                            "is_failure_action": False,
                            "stop_on_failure": True,
                            "execute_sync": False,
                        },
                    }
                ],
            }
        ],
        "ip_lists": [{"ipornet": "192.0.2.0/24", "type": 2, "mode": 1, "protocols": 0, "created_at": 5}],
        "configs": {"sftpd": {"ciphers": ["aes128-cbc"]}, "smtp": {"host": "mail"}, "acme": {}, "updated_at": 5},
    }
    return {key: [deepcopy(one) for one in value] if isinstance(value, list) else value for key, value in whole.items()}


def changed(folder: Path, whole: Fields, path: str, value: Any) -> Path:
    *parents, last = (int(step) if step.isdigit() else step for step in path.split("."))
    target: Any = whole
    for step in parents:
        target = target[step]
    target[last] = value
    return dump(folder, *whole.pop("users"), **whole)


@pytest.mark.parametrize("empty", [None, 0, False, "", [], {}, {"inner": {"limit": 0}}])
def test_an_ordinary_dump_imports_cleanly_even_with_an_empty_new_field(
    tmp_path: Path, full: Fields, empty: Any
) -> None:
    found = found_in(changed(tmp_path, full, "users.0.novel", empty))
    assert is_enabled(found) and mounts(found) == {"/pool": ("pool", "/", "all")}
    (remark,) = found.users["acme"].remarks
    assert "may not use https" in remark, "it has web_client options"


@pytest.mark.parametrize(
    "level",
    [
        "users.0",
        "users.0.filters",
        "users.0.filters.hooks",
        "users.0.filters.totp_config",
        "users.0.groups.0",
        "users.0.filters.file_patterns.0",
        "users.0.filesystem",
        "users.0.filesystem.osconfig",
        "groups.0",
        "roles.0",
        "groups.0.user_settings",
        "groups.0.user_settings.filters",
        "groups.0.user_settings.filesystem.s3config",
    ],
)
def test_an_unknown_field_disables_only_the_users_that_it_concerns(tmp_path: Path, full: Fields, level: str) -> None:
    file = changed(tmp_path, full, f"{level}.novel", {"/secret": [], "text": SECRET})
    found = found_in(file)
    assert not is_enabled(found) and is_enabled(found, "other") and "--ignore novel " in said(found)
    assert is_enabled(found_in(file, "novel"))


@pytest.mark.parametrize("level", ["users.0.virtual_folders.0", "folders.0", "folders.0.filesystem.s3config"])
def test_an_unknown_field_of_a_mount_withholds_only_the_mount(tmp_path: Path, full: Fields, level: str) -> None:
    full["users"][0]["permissions"] = {"/": ["*"], "/pool/in": ["*"]}
    file = changed(tmp_path, full, f"{level}.novel", True)
    found = found_in(file)
    assert is_enabled(found) and "--ignore novel" in said(found)
    assert [(grant["at"], grant["rights"]) for grant in found.users["acme"].fields["grants"]] == [("/pool", "none")]
    assert mounts(found_in(file, "novel")) == {"/pool": ("pool", "/", "all")}


@pytest.mark.parametrize(
    ("path", "value", "what", "concerns_all"),
    [
        ("novel", [1], "novel", True),
        ("configs.geoip", {"denied": ["XX"]}, "geoip", True),
        ("ip_lists.0.novel", 1, "ip_lists", True),
        ("ip_lists.0.mode", 2, "ip_lists", True),
        ("ip_lists.0", {"type": 1, "mode": 1, "protocols": 8}, "ip_lists", True),
        ("event_rules.0.conditions.fs_events", ["pre-download"], "event_rules", False),
        ("event_rules.0.actions.0.relation_options.execute_sync", True, "event_rules", False),
        ("event_rules.0.actions.0.relation_options.novel", True, "event_rules", False),
        ("event_rules.0.actions.0.options.icap_config", {"endpoint": "icap://scanner"}, "event_rules", False),
        ("roles.0.resource_isolation", True, "resource_isolation", False),
        ("users.0.filters.denied_protocols", ["SFTP"], "denied_protocols", False),
        ("users.0.filters.file_patterns.0.deny_policy", 2, "deny_policy", False),
        ("users.0.filesystem.provider", 99, "provider", False),
        ("users.0.expires_in", 3, "expires_in", False),
        ("groups.0.user_settings.home_dir", "/srv/%custom2%", "placeholders", False),
        ("groups.0.user_settings.permissions", {"/%custom2%": []}, "placeholders", False),
        ("folders.0.filesystem.s3config.key_prefix", "%custom2%/", "placeholders", False),
    ],
)
def test_other_unsupported_restrictions_disable_the_user_unless_ignored(
    tmp_path: Path, full: Fields, path: str, value: Any, what: str, concerns_all: bool
) -> None:
    file = changed(tmp_path, full, path, value)
    found = found_in(file)
    assert not is_enabled(found) and is_enabled(found, "other") != concerns_all and f"--ignore {what} " in said(found)
    assert is_enabled(found_in(file, what))


@pytest.mark.parametrize(
    ("groups", "settings", "enabled"),
    [
        (SECONDARY, {"novel": 1}, False),
        (SECONDARY, {"filters": {"novel": True}}, False),
        (SECONDARY, {"total_data_transfer": 1}, True),
        (MEMBERSHIP, {"novel": 1}, True),
    ],
)
def test_only_settings_known_not_to_be_inherited_are_skipped(
    tmp_path: Path, groups: list[Fields], settings: Fields, enabled: bool
) -> None:
    found = found_in(dump(tmp_path, user(groups=groups), groups=[{"name": "g", "user_settings": settings}]))
    assert is_enabled(found) == enabled


@pytest.mark.parametrize(
    ("subpath", "subdirectory"),
    [
        ("/%username%", "/{user}"),
        ("tenants//%username%/", "/tenants/{user}"),
        ("/2026", "/2026"),
        ("/", "/"),
        ("/%role%/%custom2%/u-%username%", "/sales/eu/west/u-{user}"),
    ],
)
def test_a_subpath_becomes_a_subdirectory(tmp_path: Path, subpath: str, subdirectory: str) -> None:
    more = {"role": "sales", "filters": {"custom_placeholders": ["x", "eu/west"]}}
    own = found_in(dump(tmp_path, user(virtual_folders=[POOL | {"subpath": subpath}], **more)))
    inherited = through_group(tmp_path, {"subpath": subpath}, **more)
    assert mounts(own) == mounts(inherited) == {"/pool": ("pool", subdirectory, "all")}


@pytest.mark.parametrize(
    "mount",
    [
        *(
            {"subpath": text}
            for text in ("/t/%role%", "/t/%custom1%", "/t/%custom2%", "/%custom3%", "/%email%", "/a/..", "/{user}")
        ),
        {"subpath": "/a", "exposed_subpaths": ["/b"]},
    ],
)
def test_a_subpath_that_cannot_be_resolved_is_withheld(tmp_path: Path, mount: Fields) -> None:
    found = through_group(tmp_path, mount, filters={"custom_placeholders": ["/", "."]})
    assert is_enabled(found) and mounts(found) == {"/pool": ("pool", "/", "none")} and "subpath" in said(found)


def test_each_exposed_subpath_is_a_mount(tmp_path: Path) -> None:
    found = through_group(
        tmp_path,
        {"exposed_subpaths": ["/a/b", "/%username%", "/%role%", "/"]},
        permissions={"/": ["*"], "/pool/a/b": ["list", "download"]},
    )
    assert mounts(found) == {"/pool/a/b": ("pool", "/a/b", "read-only"), "/pool/acme": ("pool", "/{user}", "all")}


def test_users_share_a_folder_only_if_its_placeholders_have_the_same_values(tmp_path: Path) -> None:
    def member(name: str, tenant: str) -> Fields:
        return user(name, groups=PRIMARY, filters={"custom1": tenant})

    groups = [{"name": "g", "virtual_folders": [POOL | {"virtual_path": "/%custom1%"}]}]
    found = found_in(
        dump(
            tmp_path,
            member("a", "x"),
            member("b", "x"),
            member("c", "y"),
            groups=groups,
            folders=[{"name": "pool", "mapped_path": "/srv/%custom1%"}],
        )
    )
    assert [mounts(found, name) for name in "abc"] == [{f"/{one}": (f"pool-{one}", "/", "all")} for one in "xxy"]
    assert "another folder has that name" in mistake_in(
        dump(
            tmp_path,
            member("b-c", "a"),
            member("c", "a-b"),
            groups=groups,
            folders=[{"name": "pool", "mapped_path": "/srv/%custom1%/%username%"}],
        )
    )


def test_a_users_own_permissions_have_no_placeholders(tmp_path: Path) -> None:
    found = found_in(dump(tmp_path, user(permissions={"/": ["list"], "/%username%": ["*"]})))
    assert [grant["path"] for grant in found.users["acme"].fields["grants"]] == ["/", "/%username%"]


@pytest.mark.parametrize(
    ("allowed", "denied", "version", "accepted", "refused"),
    [
        (["*.csv"], ["*"], 17, "a.csv", "a.txt"),
        (["*.csv"], ["x*"], 16, "x.csv", "x.txt"),
        (["*.csv"], ["x*"], 15, "a.csv", "x.csv"),
        ([], ["*.exe"], 17, "a.csv", "A.EXE"),
        (["none"], [], 17, "none", "a"),
        ([], ["prüf*"], 17, "a", "PRÜFUNG"),
        (["[^0-9]*"], [], 17, "a", "1"),
    ],
)
def test_patterns_accept_the_same_names(
    tmp_path: Path, allowed: list[str], denied: list[str], version: int, accepted: str, refused: str
) -> None:
    entry = {"path": "/", "allowed_patterns": allowed, "denied_patterns": denied}
    found = found_in(dump(tmp_path, user(filters={"file_patterns": [entry]}), version=version))
    names = found.users["acme"].fields["names"]
    assert is_enabled(found) and name_fits(names, accepted.encode()) and not name_fits(names, refused.encode())


@pytest.mark.parametrize(
    ("at_root", "patterns", "names", "words"),
    [
        (["*"], {"/": ["*.csv"], "/in": ["*"]}, "*.csv", "fewer names are allowed in /in"),
        (["list"], {"/in": ["*.csv"]}, "*.csv", ""),
        (["*"], {"/": ["*.csv"], "/in": ["*.xml"]}, None, "for /in alone"),
    ],
)
def test_directory_patterns_become_allowed_names_or_disable_the_user(
    tmp_path: Path, at_root: list[str], patterns: Fields, names: str | None, words: str
) -> None:
    entries = [{"path": path, "allowed_patterns": allowed} for path, allowed in patterns.items()]
    found = found_in(dump(tmp_path, user(permissions={"/": at_root, "/in": ["*"]}, filters={"file_patterns": entries})))
    assert (found.users["acme"].fields["names"] if is_enabled(found) else None) == names and words in said(found)


@pytest.mark.parametrize(
    ("permissions", "policy", "subpath", "enabled"),
    [
        (["list", "upload"], 0, "", True),
        (["list", "upload"], 1, "", False),
        (["delete"], 0, "", False),
        (["rename"], 0, "", False),
        (["*"], 1, "/%username%", True),
        (["*"], 0, "/all", False),
    ],
)
def test_a_user_is_disabled_if_its_patterns_protected_the_files_of_others(
    tmp_path: Path, permissions: list[str], policy: int, subpath: str, enabled: bool
) -> None:
    filters = {"file_patterns": [{"path": "/", "denied_patterns": ["*.key"], "deny_policy": policy}]}
    found = through_group(tmp_path, {"subpath": subpath}, permissions={"/": permissions}, filters=filters)
    assert is_enabled(found) == enabled


@pytest.mark.parametrize(("version", "networks"), [(17, "10.1.0.0/16"), (12, "10.1.0.0/16,!10.0.0.0/8")])
def test_an_allowed_address_overrides_a_denied_one_in_current_versions(
    tmp_path: Path, version: int, networks: str
) -> None:
    filters = {"allowed_ip": ["10.1.0.0/16"], "denied_ip": ["10.0.0.0/8"]}
    assert found_in(dump(tmp_path, user(filters=filters), version=version)).users["acme"].fields["networks"] == networks
