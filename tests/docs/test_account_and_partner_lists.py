"""The lists in the guides for installation, accounts and partners name everything that the code declares."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import fields

import pytest

from raftmft.core.fs.symlinks import REASONS
from raftmft.core.identity.access.rights import SETS, WORDS
from raftmft.core.protocols import ALLOWABLE_PROTOCOLS
from raftmft.features.accounts.login_check.reasons import LABELS
from raftmft.files.failures import LOST
from raftmft.protocols.ftp.commands import COMMANDS
from raftmft.protocols.https.common.errors import _STATUSES
from raftmft.protocols.https.links.owners import NEW_LINK_DESCRIPTION, NewLink
from tests.support.manual.fences import CHECKOUT


def section(page: str, title: str) -> str:
    return (CHECKOUT / "docs" / page).read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]


def found_in_source(pattern: str, *packages: str) -> set[str]:
    return {
        name
        for package in packages
        for path in (CHECKOUT / "raftmft" / package).glob("*.py")
        for name in re.findall(pattern, path.read_text())
    }


LISTS: dict[tuple[str, str], Collection[str]] = {
    ("reference/configuration.md", "Environment variables"): found_in_source(r'"(RAFTMFT_\w*[A-Z])"', "server/auto"),
    ("accounts/users.md", "Protocols"): ALLOWABLE_PROTOCOLS,
    ("accounts/sharing.md", "Rights"): [*WORDS, *SETS],
    ("reference/imports.md", "Restrictions that disable a user"): found_in_source(
        r'\.(?:hold\(|restrictions\[|restrictions\.setdefault\()"([\w-]+)"',
        "features/accounts/importing",
        "cli/accounts/importing",
    ),
    ("reference/accounts.md", "Blocked symbolic links"): REASONS,
}


@pytest.mark.parametrize(("page", "title"), LISTS)
def test_a_section_lists_every_declared_name(page: str, title: str) -> None:
    text = section(page, title)
    names = LISTS[page, title]
    assert names
    assert not [name for name in names if f"`{name}`" not in text]


def test_the_openapi_document_explains_every_field_of_a_link() -> None:
    assert not [field.name for field in fields(NewLink) if f"`{field.name}`" not in NEW_LINK_DESCRIPTION]


def test_the_file_api_lists_every_file_error_with_its_status() -> None:
    rows = re.findall(r"^\| ([\d, ]+) \| (.+?) \|", section("partners/file-api.md", "Errors"), re.MULTILINE)
    listed = {
        (code, int(status))
        for statuses, codes in rows
        for status in statuses.split(",")
        for code in re.findall(r"\w+", codes)
    }
    assert not {(reason.replace(" ", "_"), status) for reason, status in _STATUSES.items() if reason != LOST} - listed


def test_every_ftp_command_is_listed() -> None:
    assert not COMMANDS.keys() - set(re.findall(r"\w+", section("reference/protocols.md", "FTP commands")))


def test_every_service_of_the_login_check_is_listed() -> None:
    introduction = " ".join(section("accounts/login-problems.md", "Verdicts").split("|")[0].lower().split())
    assert not [label for label in LABELS.values() if label.lower() not in introduction]
