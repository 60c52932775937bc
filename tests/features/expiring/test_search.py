"""Which items a search lists, and which of them cause a warning."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.validity import DAY_MS
from raftmft.features.accounts.expiries import find_of_users
from raftmft.features.backup import expiries as backup_expiries
from raftmft.features.rules.actions.gpg_status import Key, KeyPart
from raftmft.node.api.expiries import Expiry, ExpirySearch, certificates_of
from raftmft.node.host.clock import now_ms
from tests.support.accounts.password_links import Site
from tests.support.https.certificates import issue


@pytest.mark.parametrize(
    ("owner", "age", "left", "warns"),
    [
        ("user", 300, 13, True),
        ("user", 300, 15, False),
        ("user", 300, -1, False),
        ("rule", 300, -1, True),
        ("rule", 1, 5, False),
        ("member", 4, 2, False),
        ("rule", 5, 1, True),
    ],
)
def test_warnings_begin_two_weeks_before_expiry_or_in_the_last_quarter_of_the_lifetime(
    owner: str, age: int, left: int, warns: bool
) -> None:
    assert Expiry("", owner, "", "", left * DAY_MS, "", "", -age * DAY_MS).is_urgent(0) == warns


def test_a_certificate_is_not_listed_if_its_bundle_contains_its_renewal() -> None:
    old, new = (issue(None, "bank", days=days).certificate.decode() for days in (1, 400))
    assert certificates_of("", "", new + old, "") == certificates_of("", "", new, "") != []


@pytest.mark.parametrize(("primary", "subkeys", "end"), [(0, [5, 9], 9), (7, [5, 9], 7), (0, [5, 0], 0), (7, [0], 7)])
def test_a_pgp_key_ends_with_its_primary_key_or_last_subkey(primary: int, subkeys: list[int], end: int) -> None:
    parts = [KeyPart("", "", "sc", primary, False), *(KeyPart("", "", "e", one, False) for one in subkeys)]
    assert Key("", "", "", parts=parts).end_s("e") == end


async def test_an_expired_invitation_stays_listed_for_a_month(tmp_path: Path) -> None:
    site = Site(tmp_path)
    await site.invite("newcomer", ttl="1d", link=True)
    for days, names in ((2, ["newcomer"]), (30, [])):
        site.now_ms += days * DAY_MS
        site.ok(c.UserSet("ann", read_only=True))
        await find_of_users(search := ExpirySearch(site.machine.path, site.now_ms, site.now_ms))
        assert [item.name for item in search.items] == names


def test_the_ca_of_a_backup_target_is_listed(tmp_path: Path) -> None:
    site = Site(tmp_path)
    settings = TargetSettings("s3://backups", {"ca": issue(None, "storage", days=5).certificate.decode()})
    site.ok(c.BackupTargetSet("far", 0, settings.encode(), b"sealed"))
    search = ExpirySearch(site.machine.path, now_ms(), now_ms() + 9 * DAY_MS)
    backup_expiries.find_expiries(search, site.machine.backups.targets(), None)
    assert [(item.name, item.what) for item in search.items] == [("far", "certificate CN=storage")]
