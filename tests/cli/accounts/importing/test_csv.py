"""A CSV file has the same meaning however it was saved, and ambiguous values are rejected."""

from __future__ import annotations

import csv
import io
from pathlib import Path
from typing import Any

import pytest

from tests.support.accounts.import_samples import HASH, KEY, OTHER_KEY, SECRET, found_in, mistake_in, write

pytestmark = pytest.mark.slow

ROWS = [
    ["Name", "User name", "Passwort", "SSH key", "Quota (GB)", "Gültig bis", "Groups", "Active"],
    ["Müller, Söhne", "müller", 'a;b,"c"€', "", "1,5", "01.03.2027", "b; a", "WAHR"],
    [""] * 8,
    ["", "007", HASH, KEY, "2 MiB", "never", "", "no"],
]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("delimiter", ",;\t|")
@pytest.mark.parametrize("above", [[], [["User"], ["Partners; as of May, 2026", "", ""], []]])
def test_a_table_means_the_same_however_it_was_saved(
    tmp_path: Path, encoding: str, delimiter: str, above: list[list[str]]
) -> None:
    text = io.StringIO()
    csv.writer(text, delimiter=delimiter).writerows(above + ROWS)
    found = found_in(write(tmp_path / "users", text.getvalue().encode(encoding)))
    assert found.users["müller"].password == 'a;b,"c"€' and found.groups == {"a": {}, "b": {}}
    assert found.document()["users"] == {
        "müller": {
            "display_name": "Müller, Söhne",
            "quota_bytes": 1_500_000_000,
            "expires": "2027-03-01T23:59:59Z",
            "groups": ["a", "b"],
        },
        "007": {"password_hash": HASH, "keys": [KEY], "quota_bytes": 2 << 20, "enabled": False},
    }


@pytest.mark.parametrize(
    ("titles", "cells", "wanted"),
    [
        ("locked", "yes", {"enabled": False}),
        ("locked", "active", {}),
        ("status", "Disabled", {"enabled": False}),
        ("active", "", {"enabled": False}),
        ("read-only", "x", {"read_only": True}),
        pytest.param("key;active", f"cert-authority {KEY};yes", {"enabled": False}, id="authority"),
        ("max_files", "12 000", {"max_files": 12_000}),
        ("quota_bytes", "50", {"quota_bytes": 50}),
        ("expires", "1-Mar-2027", {"expires": "2027-03-01T23:59:59Z"}),
        ("quota", "1,5E+11", {"quota_bytes": 15 * 10**10}),
        ("sessions", "2\n```", {"max_sessions": 2}),
        ("upload rate", "2 MB/s", {"upload_rate": 2_000_000}),
        (
            "E-Mail;Email 2",
            "Ann <ann@Example.org>;b@example.org",
            {"email": "ann@example.org", "note": "b@example.org"},
        ),
        ("mail", "ask Ann", {"note": "ask Ann"}),
        ("Name;Vorname", "Lee;Ann", {"display_name": "Ann Lee"}),
        ("first name;full name", 'Ann;"Dr\nLee\u202e"', {"display_name": "Dr Lee", "note": "Ann"}),
        ("allowed IPs", '"10.0.0.0/8\n192.0.2.0/24"', {"networks": "10.0.0.0/8,192.0.2.0/24"}),
    ],
)
def test_cells_are_parsed_into_user_fields(tmp_path: Path, titles: str, cells: str, wanted: dict[str, Any]) -> None:
    assert found_in(write(tmp_path / "t", f"user;{titles}\nacme;{cells}\n")).users["acme"].fields == wanted


@pytest.mark.parametrize(
    ("title", "cell"),
    [
        ("quota", "50"),
        ("quota", "1.500 GB"),
        ("quota_bytes", "0.4"),
        ("sessions", "0.5"),
        ("expires", "01/02/2027"),
        ("expires", "46447"),
        ("password", "#NAME?"),
        ("password", "1,23457E+11"),
        ("password", f"{SECRET} "),
        ("password", HASH[:-1]),
        ("password", f"!{HASH}"),
        ("key", KEY[:40]),
        ("key", f"{KEY} {OTHER_KEY}"),
        ("password", "None"),
        ("quota", "NaN"),
        ("hours", "never"),
        ("names", "!*.exe !*.bat"),
        *((title, SECRET) for title in ("quota", "active", "expires", "networks", "hours", "hash", "key")),
    ],
    ids=lambda text: text[:10],
)
def test_an_invalid_or_ambiguous_cell_is_reported_with_its_line_and_column(
    tmp_path: Path, title: str, cell: str
) -> None:
    file = write(tmp_path / "t.csv", f'Title\nuser;note;{title}\nfirst;"two\nlines";\nacme;;{cell}\n')
    assert f"t.csv, line 5, column '{title}': " in mistake_in(file)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (f"user,password\na,x,{SECRET}", "line 2: cell 3 has no title"),
        (f"user,password,note\na,x,{SECRET},", "line 2: it has more cells"),
        (f'user,password\na,"{SECRET}\nb,x', "line 2: a cell that begins"),
        ("user\na\na", "line 3: the user a is also at"),
        ("user,sessions\na,1\nTotal,1", "line 3: this does not look"),
        ("user,active,locked\na,1,1", "have the same meaning"),
        (f"user,{SECRET}\nacme,x", "has no CSV header"),
        ("user\n", "no user"),
        ("", "has no CSV header"),
        (b"PK\x03\x04", "save it as CSV"),
        ("user\nä\n".encode() + b"\xf6", "line 2 is UTF-8, but other lines are not"),
        ("user\ngrün\n".encode("cp850"), "give its --encoding"),
        ("user\nacme\n".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        ("user\n" + "a/b\n" * 25, "and 5 more mistakes"),
    ],
    ids=lambda value: str(value)[:5],
)
def test_an_invalid_table_is_refused_with_the_cause(tmp_path: Path, content: str | bytes, words: str) -> None:
    assert words in mistake_in(write(tmp_path / "t", content))


def test_an_unknown_column_is_refused_unless_it_is_explicitly_ignored(tmp_path: Path) -> None:
    file = write(tmp_path / "t", "user,password,May delete\nłuk,x,no".encode("cp1250"))
    assert "--ignore 'May delete'" in mistake_in(file)
    assert not found_in(file, "may delete", encoding="cp1250", with_passwords=False).users["łuk"].password
