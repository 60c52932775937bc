"""Reads a CSV file of users as spreadsheets save it.

The header row and the delimiter are those that yield the most known column titles. Lines above the header are ignored.
"""

from __future__ import annotations

import csv
import io
import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime

from raftmft.core.identity.credentials.key_restrictions import split_options
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.protocols import ALL, PROTOCOLS, parse_protocols
from raftmft.core.state import Refuse
from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.columns import NAME_PARTS, NAMING, REPEATABLE, Column, column_of, value_of
from raftmft.features.accounts.importing.findings import AS_DISABLED, Account, Findings
from raftmft.node.keys import hashes
from raftmft.node.keys.publickeys import read_public_keys
from raftmft.text.mail_addresses import address_of

MAX_TITLE_LINES = 50
MAX_HEADER_CHARS = 1 << 16
DELIMITERS = ",;\t|"
_FIELD_OF = {"password": "password_hash", "disabled": "enabled", **dict.fromkeys(NAME_PARTS, "display_name")}
_NOTHING = ("", "-", "\u2013", "\u2014", "n/a", "null", "\\n")
_SPOILED = re.compile(r"NaN|nan|#(NAME\?|N/A|NV|[A-Z/0]{3,6}!)|[0-9]([.,][0-9]+)?E\+[0-9]+|[#*\u2022]{4,}")
"""Text that a spreadsheet has mangled as a formula or a long number, or a masked password."""
_NO_PASSWORD = ("none", "no", "yes", "na", "n.a.", "?", "--", "tbd", "todo", "key", "ssh key", "key only", "keins")
_LIKE_A_HASH = re.compile(r"[!*]*\$[0-9a-z-]{1,24}\$\S{20,}|\{[A-Z0-9-]{3,16}\}\S{20,}")
_FOOTER = re.compile(r"(grand |sub)?totals?|summe?|sum|gesamt|\W+|\S+\s.*", re.IGNORECASE)
_SECOND_KEY = re.compile(r"(ssh|ecdsa)-\S+\s+AAAA.*(ssh|ecdsa)-\S+\s+AAAA")


def read_sheet(
    found: Findings, file: str, text: str, *, with_passwords: bool = True, naming: tuple[str, ...] = NAMING
) -> None:
    """Reads the text of a CSV file. The first of the fields in `naming` that it has contains the login names."""
    found.is_table = True
    lines = io.StringIO(text.rstrip("\x1a")).readlines()
    first, delimiter = _header(file, lines, naming)
    (where, titles), *rows = _rows(file, lines, first, delimiter)
    with found.at(where):
        columns = _columns(titles, found.ignored, with_passwords, naming)
    found.check()
    found.provides("csv", file, (_FIELD_OF.get(column.field, column.field) for column in columns), with_passwords)
    for where, cells in rows:
        with found.at(where):
            if cells != titles:
                _row(found, where, columns, cells)


def _header(file: str, lines: list[str], naming: tuple[str, ...]) -> tuple[int, str]:
    """Returns the line index of the header, and its delimiter."""
    best = None
    most = 0
    for first in range(min(len(lines), MAX_TITLE_LINES + 1)):
        text = "".join(lines[first : first + MAX_TITLE_LINES])[:MAX_HEADER_CHARS]
        for delimiter in DELIMITERS:
            cells = next(csv.reader(io.StringIO(text), delimiter=delimiter, skipinitialspace=True), [])
            fields = [column_of(cell).field for cell in cells if cell.strip()]
            known = sum(map(bool, fields))
            if known > most and known >= min(2, len(fields)) and set(fields) & set(naming):
                best = (first, delimiter)
                most = known
    if best is None:
        raise ConfigError(
            f"{file} is not a passwd file or an SFTPGo dump, and has no CSV header; begin it with a line "
            "such as user,password,key"
        )
    return best


def _rows(file: str, lines: list[str], first: int, delimiter: str) -> Iterator[tuple[str, list[str]]]:
    """Yields the non-empty rows, each with the place where it begins."""
    # A space after a delimiter may be part of a password, unless the header has such spaces too.
    is_padded = f"{delimiter} " in lines[first] or f" {delimiter}" in lines[first]
    reader = csv.reader(
        (re.sub(r'(?<=") +$', "", line) for line in lines[first:]),
        delimiter=delimiter,
        strict=True,
        skipinitialspace=is_padded,
    )
    while True:
        where = f"{file}, line {first + reader.line_num + 1}"
        try:
            cells = next(reader, None)
        except csv.Error:
            raise ConfigError(
                f'{where}: a cell that begins with " does not end with one, or is too long; inside it, '
                'write each " twice'
            ) from None
        if cells is None:
            return
        if any(cell.strip() for cell in cells):
            yield where, [cell.strip() if is_padded else cell for cell in cells]


def _columns(titles: list[str], ignored: frozenset[str], with_passwords: bool, naming: tuple[str, ...]) -> list[Column]:
    """Returns the columns, of which at most one is "user". A column to be skipped gets the field "number"."""
    columns = [column_of(title) for title in titles]
    columns = [
        replace(column, field="number")
        if column.title.casefold() in ignored or ("password" in column.field and not with_passwords)
        else column
        for column in columns
    ]
    if unknown := [column.title for column in columns if column.title and not column.field]:
        raise ValueError(
            "an unknown column could be a restriction; rename it (docs/reference/imports.md), or give "
            + " ".join(f"--ignore {shlex.quote(title)}" for title in unknown)
        )
    fields = ["enabled" if column.field == "disabled" else column.field for column in columns]
    for at, field in enumerate(fields):
        if field and field not in REPEATABLE and field in fields[:at]:
            raise ValueError(
                f"the columns '{columns[fields.index(field)].title}' and '{columns[at].title}' have the "
                "same meaning; remove one"
            )
    present = [field for field in naming if field in fields]
    if not present or present[:2] == ["name", "user_id"]:
        raise ValueError("it is unclear which column contains the login names; give it the title 'user'")
    meanings = {"user_id": "note", present[0]: "user"} if present[0] in NAMING else {}
    return [replace(column, field=meanings.get(column.field, column.field)) for column in columns]


def _row(found: Findings, where: str, columns: list[Column], cells: list[str]) -> None:
    is_named_first = all(column.field != "user" for column in columns[1:])
    if cells[0].lstrip().startswith("#") and is_named_first and not _SPOILED.fullmatch(cells[0]):
        found.remarks.append(f"{where} is left out: it begins with #")
        return
    for at, cell in enumerate(cells):
        is_row_number = at == 0 and cell.strip().isdigit()
        if cell.strip() and not is_row_number and (at >= len(columns) or not columns[at].field):
            raise ValueError(f'cell {at + 1} has no title; give it one, or put " around a cell that has the delimiter')
    if len(cells) > len(columns):
        raise ValueError('it has more cells than the header; put " around a cell that has the delimiter')
    row = list(zip(columns, cells + [""] * (len(columns) - len(cells)), strict=True))
    named = {column.field: cell.strip() for column, cell in reversed(row)}
    name = named["user"] if "user" in named else address_of(named["email"]).lower()
    can_log_in = any(cell.strip() for column, cell in row if column.field in ("password", "password_hash", "keys"))
    if not name or _SPOILED.fullmatch(name) or (_FOOTER.fullmatch(name) and not can_log_in):
        if " " in name and "@" in named.get("email", ""):
            raise ValueError(
                "this does not look like a user name; if the column has the names of people or companies, "
                "give it the title 'display name'"
            )
        raise ValueError("this does not look like a user; give it a name and a password or key, or remove the line")
    with found.user(name, where) as account:
        for column, cell in row:
            with found.at(f"{where}, column '{column.title}'"):
                _cell(account, column, cell, found.now)
        _display_name(account, row)
        if allowed := account.fields.get("protocols"):
            account.protocols = PROTOCOLS if allowed == ALL else parse_protocols(allowed)
        if account.password and "password_hash" in account.fields:
            raise ValueError("there is a password and a hash; keep one of them")
        if missing := [column.title for column in columns[len(cells) :] if column.title]:
            account.remark(f"the line ends before the column '{missing[0]}'; the remaining cells are treated as empty")


def _display_name(account: Account, row: list[tuple[Column, str]]) -> None:
    """Takes a full name, or else joins the first and the last name. Names that are left over become a note."""
    cells = [
        (column.field, cell)
        for column, cell in row
        if column.field in NAME_PARTS and cell.strip().casefold() not in _NOTHING
    ]
    first = dict(reversed(cells))
    if "display_name" in first:
        used = ["display_name"]
    else:  # beside a first name, "name" is the last name
        used = [part for part in ("first_name", "last_name" if "last_name" in first else "name") if part in first]
    account.take_name(" ".join(first[part] for part in used))
    account.add_note(*(cell for part, cell in cells if part not in used or cell != first[part]))


def _cell(account: Account, column: Column, cell: str, now: datetime) -> None:
    field = column.field
    fields = account.fields
    text = cell.strip()
    if text.casefold() in _NOTHING or field in ("", "user", "number", *NAME_PARTS):
        if field == "enabled":  # if active users are ticked, the others are inactive
            account.disable()
            account.remark(f"{AS_DISABLED}: the column '{column.title}' is empty")
    elif field == "password_hash" or (field == "password" and (hashes.is_hash(text) or _LIKE_A_HASH.fullmatch(text))):
        if problem := hashes.problem_of(text):
            raise ValueError(problem)
        fields["password_hash"] = text
    elif field == "password":
        account.password = _plain(cell)
    elif field == "keys":
        _keys(account, text)
    elif field == "note":
        account.add_note(text)
    elif field == "email":
        account.take_address(text)
    else:
        value = value_of(column, text.replace("\n", ", "), now)
        if field == "groups":
            fields["groups"] = sorted({*fields.get("groups", ()), *value})
        elif field in ("enabled", "disabled"):
            if value == (field == "disabled"):
                account.disable()
        else:
            fields[field] = value


def _plain(password: str) -> str:
    if _SPOILED.fullmatch(password):
        raise ValueError("the spreadsheet has replaced the password; format the column as text, and type it again")
    if password.casefold() in _NO_PASSWORD:
        raise ValueError(
            "this looks like a remark, but would become the password; leave the cell empty for no password"
        )
    if password != password.strip() or re.search("[\x00-\x1f\x7f\ufffd]", password):
        raise ValueError(
            "the password begins or ends with a space, or has a character that cannot be typed; remove "
            "it, or set this password with raftmft user set"
        )
    return password


def _keys(account: Account, text: str) -> None:
    for line in read_public_keys(text):
        try:
            parse_key(split_options(line)[1])
        except Refuse as refusal:
            raise ValueError(refusal.rejection.text) from None
        if _SECOND_KEY.search(line):
            raise ValueError("give each key a line of its own in the cell, or a column of its own")
        account.take_key(line)
