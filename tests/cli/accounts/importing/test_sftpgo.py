"""Users of SFTPGo keep their access and never gain more, or are imported as disabled."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmft.core.identity.access.hours import parse_hours
from raftmft.core.identity.access.rights import rights_of
from raftmft.features.accounts.importing.findings import Fields, Findings
from tests.support.accounts.import_samples import HASH, KEY, SECRET, found_in, mistake_in, said, write
from tests.support.accounts.sftpgo_dumps import POOL, dump, user

pytestmark = pytest.mark.slow


def grants(found: Findings, name: str = "acme") -> dict[str, Any]:
    return {
        "{at} {folder} {path}".format(**grant): rights_of(grant["rights"])
        for grant in found.users[name].fields["grants"]
    }


def test_limits_are_converted_to_raftmft_units(tmp_path: Path) -> None:
    fields = (
        found_in(
            dump(
                tmp_path,
                user(
                    password=HASH,
                    public_keys=[KEY + "\n"],
                    quota_size=5,
                    quota_files=6,
                    max_sessions=7,
                    upload_bandwidth=2,
                    email="a@example.org",
                    description="pays late",
                    download_bandwidth=3,
                    expiration_date=1_767_225_600_000,
                    permissions={"/": ["list", "download"]},
                    filters={
                        "denied_ip": ["10.1.2.3/8"],
                        "max_upload_file_size": 8,
                        "require_password_change": True,
                        "file_patterns": [{"path": "/", "allowed_patterns": ["*.csv"], "denied_patterns": ["x*"]}],
                        "access_time": [
                            {"from": "08:00", "to": "23:59"},
                            {"day_of_week": 1, "from": "08:00", "to": "11:59"},
                        ],
                    },
                ),
            )
        )
        .users["acme"]
        .fields
    )
    assert parse_hours(fields.pop("hours")) == parse_hours("Sun 08:00-24:00, Mon 08:00-12:00")
    assert fields == {
        "password_hash": HASH,
        "keys": [KEY],
        "quota_bytes": 5,
        "max_files": 6,
        "max_sessions": 7,
        "upload_rate": 2048,
        "download_rate": 3072,
        "expires": "2026-01-01T00:00:00Z",
        "read_only": True,
        "networks": "*,!10.0.0.0/8",
        "max_upload_bytes": 8,
        "must_change_password": True,
        "names": "*.csv",
        "email": "a@example.org",
        "note": "pays late",
    }


def test_permissions_extend_into_folders_and_partial_rights_are_not_granted(tmp_path: Path) -> None:
    found = found_in(
        dump(
            tmp_path,
            user(
                quota_size=9,
                virtual_folders=[{**POOL, "quota_files": 4}],
                permissions={"/": ["list"], "/pool2": ["upload", "delete_files", "rename"], "/pool/secret": []},
            ),
        )
    )
    assert grants(found) == {
        "/ home-acme /": rights_of("list"),
        "/ home-acme /pool2": rights_of("write,rename"),
        "/pool pool /": rights_of("list"),
        "/pool pool /secret": rights_of("none"),
    }
    assert found.folders == {"home-acme": {"quota_bytes": 9}, "pool": {"note": "", "max_files": 4}}
    assert "only some of the permissions for delete" in said(found)


def test_users_share_a_folder_only_if_they_shared_it_in_sftpgo(tmp_path: Path) -> None:
    own = [{"name": "own", "virtual_path": "/own"}]
    found = found_in(
        dump(
            tmp_path,
            user("a", virtual_folders=own),
            user("b", home_dir="/srv/a", virtual_folders=own),
            user("c", home_dir="/srv/pool"),
            user("d", home_dir="/srv/a", filesystem={"provider": 1}),
        )
    )
    assert [set(grants(found, name)) for name in "abc"] == [
        {"/ home-a /", "/own own-a /"},
        {"/ home-a /", "/own own-b /"},
        {"/ pool /"},
    ]
    assert found.users["d"].fields == {}
    taken = dump(tmp_path, user(permissions={}), folders=[{"name": "home-acme"}])
    assert "another folder has that name" in mistake_in(taken)


def test_group_settings_are_inherited_according_to_the_membership_type(tmp_path: Path) -> None:
    groups = [
        {
            "name": f"g{kind}",
            "virtual_folders": [{**POOL, "virtual_path": f"/{kind}"}],
            "user_settings": {
                "max_sessions": kind,
                "upload_bandwidth": 9,
                "expires_in": kind + 1,
                "permissions": {"/": [word]},
                "filters": {"allowed_ip": [f"10.{kind}.0.0/16"]},
            },
        }
        for kind, word in ((1, "list"), (2, "*"), (3, "*"))
    ]
    member = user(upload_bandwidth=1, groups=[{"name": f"g{kind}", "type": kind} for kind in (3, 2, 1)])
    found = found_in(dump(tmp_path, member, groups=groups))
    assert grants(found) == dict.fromkeys(("/ home-acme /", "/1 pool /", "/2 pool /"), rights_of("list"))
    assert found.users["acme"].fields | {"grants": []} == {
        "groups": ["g1", "g2", "g3"],
        "max_sessions": 1,
        "upload_rate": 1024,
        "networks": "10.1.0.0/16,10.2.0.0/16",
        "expires": "1970-01-03T00:00:00Z",
        "grants": [],
    }
    assert "g1 is not in the dump" in mistake_in(dump(tmp_path, member))


@pytest.mark.parametrize("by_group", [False, True])
@pytest.mark.parametrize(
    ("what", "settings"),
    [
        ("total_data_transfer", {"total_data_transfer": 5}),
        ("invented_later", {"filters": {"invented_later": [SECRET]}}),
        ("totp", {"filters": {"totp_config": {"enabled": True, "protocols": ["SSH"], "secret": {"payload": SECRET}}}}),
        ("totp", {"filters": {"two_factor_protocols": ["SSH"]}}),
        ("denied_login_methods", {"filters": {"denied_login_methods": ["password", "publickey"]}}),
        ("password-ageing", {"filters": {"password_expiration": 30}}),
        ("file_patterns", {"filters": {"file_patterns": [{"path": "/in", "denied_patterns": ["*.exe"]}]}}),
        ("file_patterns", {"filters": {"file_patterns": [{"path": "/", "denied_patterns": ["*.key"]}]}}),
        ("wildcard-permissions", {"permissions": {"/": ["*"], "/*/old": []}}),
        ("joint-quota", {"quota_size": 5}),
    ],
)
def test_an_unsupported_restriction_disables_the_user_unless_ignored(
    tmp_path: Path, what: str, settings: Fields, by_group: bool
) -> None:
    given = {"groups": [{"name": "g", "type": 1}]} if by_group else settings
    file = dump(
        tmp_path,
        user(password=HASH, virtual_folders=[{**POOL, "quota_size": -1}], **given),
        groups=[{"name": "g", "user_settings": settings}],
    )
    found = found_in(file)
    assert found.users["acme"].fields["enabled"] is False and f"--ignore {what} " in said(found)
    assert "enabled" not in found_in(file, what).users["acme"].fields


def test_a_user_who_could_not_log_in_still_cannot(tmp_path: Path) -> None:
    users = found_in(
        dump(
            tmp_path,
            user("off", status=0),
            user("web", filters={"denied_protocols": ["SSH"]}),
            *(
                user(method, password=HASH, public_keys=[KEY], filters={"denied_login_methods": [method]})
                for method in ("password-over-SSH", "publickey")
            ),
        )
    ).document()["users"]
    assert users == {
        "off": {"enabled": False},
        "web": {"protocols": "https,ftps"},
        "password-over-SSH": {"keys": [KEY]},
        "publickey": {"password_hash": HASH},
    }
    found = found_in(dump(tmp_path, user(), ip_lists=[{"ipornet": "10.0.0.0/8", "type": 1, "mode": 1}]))
    assert found.users["acme"].fields == {"enabled": False}


def test_an_unknown_hash_does_not_become_a_password(tmp_path: Path) -> None:
    found = found_in(dump(tmp_path, user("a", password="{MD5}" + "0" * 32), user("b", password=SECRET)))
    assert [account.password for account in found.users.values()] == ["", SECRET]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (
            f'{{"users": [\n{{"username": "a{{"}},\n{{"username": "b", "status": "{SECRET}"}}]}}',
            "line 3, user 2: status",
        ),
        (f'{{"users": [\n{{"password": "{SECRET}', "line 2, column 14"),
        ('{"users": {}}', "raftmft apply"),
        ('{"username": "a", "expiration_date": 1800000000}', "milliseconds"),
        ('{"username": "a", "status": 0, "status": 1}', "twice"),
        ('[{"username": "a", "max_sessions": -1}]', "user 1"),
    ],
)
def test_an_invalid_dump_is_refused_with_the_cause(tmp_path: Path, text: str, words: str) -> None:
    assert words in mistake_in(write(tmp_path / "dump", text))


def test_a_protocol_that_was_denied_or_restricted_cannot_be_allowed_by_a_group_or_the_option(tmp_path: Path) -> None:
    limits = {
        "denied": {"denied_protocols": ["HTTP"]},
        "codes": {"two_factor_protocols": ["HTTP"]},
        "client": {"web_client": ["write-disabled"]},
        "ftp": {"denied_protocols": ["FTP"]},
    }
    users = found_in(
        dump(
            tmp_path,
            *(user(name, filters=filters) for name, filters in limits.items()),
            user("member", groups=[{"name": "g", "type": 2}]),
            groups=[{"name": "g", "user_settings": {"filters": limits["denied"]}}],
        )
    ).users
    assert {name: one.fields.get("protocols") for name, one in users.items()} == {
        "denied": "sftp,ftps",
        "codes": "sftp,ftps",
        "client": "sftp,ftps",
        "member": "sftp,ftps",
        "ftp": "sftp,https",
    }
    bans = [{"ipornet": "10.0.0.0/8", "type": 2, "mode": 2, "protocols": 8 | 2}]
    assert found_in(dump(tmp_path, user(), ip_lists=bans)).users["acme"].fields["protocols"] == "sftp"


def test_the_start_directory_is_the_users_own_or_that_of_the_primary_group(tmp_path: Path) -> None:
    groups = [{"name": "g", "user_settings": {"filters": {"start_directory": "/in/%username%"}}}]
    primary, secondary = ([{"name": "g", "type": kind}] for kind in (1, 2))
    found = found_in(
        dump(
            tmp_path,
            user("a", groups=primary),
            user("b", groups=secondary),
            user("c", groups=primary, filters={"start_directory": "/own/"}),
            groups=groups,
        )
    )
    assert [one.fields.get("start_directory") for one in found.users.values()] == ["/in/a", None, "/own"]
