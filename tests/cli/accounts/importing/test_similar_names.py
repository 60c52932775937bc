"""A table's groups are the cluster's in any case. Other similar names stay separate, and are reported."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.similar_names import match_groups, report_similar
from tests.support.accounts.import_samples import NOW, found_in, said, write


def matched(folder: Path, cells: list[str], existing: set[str]) -> Findings:
    rows = "".join(f"u{number};{cell}\n" for number, cell in enumerate(cells))
    found = found_in(write(folder / "t.csv", f"user;groups\n{rows}"))
    match_groups(found, existing)
    return found


@pytest.mark.parametrize(
    ("cells", "existing", "wanted"),
    [
        (["PARTNERS", "partners, Partners"], {"partners"}, ["partners", "partners"]),
        (["BU\u0308RO", "STRASSE"], {"büro", "Straße"}, ["büro", "Straße"]),
        (["Sales", "sales"], {"Sales", "sales"}, ["Sales", "sales"]),
        (["new", "NEW"], set(), ["new", "new"]),
    ],
)
def test_groups_match_in_any_case(tmp_path: Path, cells: list[str], existing: set[str], wanted: list[str]) -> None:
    found = matched(tmp_path, cells, existing)
    assert [account.fields["groups"] for account in found.users.values()] == [[name] for name in wanted]
    assert set(found.groups) == set(wanted) and not found.mistakes


def test_a_name_that_matches_several_groups_is_a_mistake(tmp_path: Path) -> None:
    (mistake,) = matched(tmp_path, ["SALES"], {"Sales", "sales"}).mistakes
    assert "line 2: the group SALES could be any of Sales, sales" in mistake


def test_similar_folders_are_reported() -> None:
    found = Findings(NOW)
    report_similar(found, "folder", ["inbox", "Pool", "other"], {"inbox", "pool"})
    assert len(found.remarks) == 1 and "the folder Pool differs only by case from pool" in said(found)
