"""Parses the output of LIST, which has no standard format. Nothing in it is trusted.

The formats are those of Unix, Windows, z/OS, IBM i and OpenVMS. A size is used only if it is in bytes, and a date
never. For any other line, the client takes the name from NLST.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from raftmft.outbound.ftps.parsing import LineKind, ListingLine

MAX_LINE_BYTES = 4096
"""Bounds the time that the patterns need."""
_UNIX_MODE = re.compile(rb"[-dlbcps][-rwxsStTlL]{9}")
_UNIX_KINDS = {b"-": LineKind.FILE, b"d": LineKind.DIRECTORY, b"l": LineKind.LINK}
# The size and the date end the columns, whose number varies. Exactly one space precedes the name.
_UNIX_END = re.compile(
    rb" (\d{1,18}) +(?:(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec) +\d\d? +"
    rb"(?:\d\d?:\d\d(?::\d\d)?|\d{4})|\d{4}-\d\d-\d\d \d\d:\d\d) ",
    re.IGNORECASE,
)
# A month in another language looks like an owner, so all columns must be there.
_UNIX_TRANSLATED = re.compile(
    rb"\S+ +\d+ +\S+ +\S+ +(\d{1,18}) +(?:\d{0,2}[^\d ]{1,15} +\d\d?|\d\d?\.? +[^\d ]{1,15})"
    rb" +(?:\d\d?:\d\d|\d{4}) "
)
_WINDOWS = re.compile(
    rb"\d{2,4}[-/.]\d\d[-/.]\d{2,4} +\d\d?:\d\d(?: ?[AP]M)? +"
    rb"(?:<(DIR|JUNCTION|SYMLINKD?)> +|(\d{1,18}|\d{1,3}(?:[,.]\d{3}){1,5}) )"
)
_DATA_SET = re.compile(
    rb"(?:\S+ +\S+ +(?:\d{4}/\d\d/\d\d|\*\*NONE\*\*) .* (?P<type>PS|PO|DA|IS|VS)(?:-[EL]|U)?"
    rb"|(?:\S+ +\S+)? +(?P<group>VSAM|GDG)|(?P<prefix>Pseudo Directory)|Migrated|\S+ +Tape"
    rb"|ARCIVE Not Direct Access Device) +(?P<name>\S+)"
)
_MEMBERS_HEADING = re.compile(rb" *Name +(?:VV\.MM|Size +TTR) ")
_MEMBER = re.compile(rb"[A-Z@#$][A-Z0-9@#$]{0,7}(?= |$)")
_IBM_I = re.compile(rb"(?:\S+ +(?:(\d{1,18}) +\d\d[-/.]\d\d[-/.]\d\d +\d\d:\d\d:\d\d +)?| +)\*([A-Z]+) +(.+)")
_IBM_I_KINDS = {
    b"STMF": LineKind.FILE,
    b"DOC": LineKind.FILE,
    b"FILE": LineKind.FILE,
    b"MEM": LineKind.FILE,
    b"DIR": LineKind.DIRECTORY,
    b"DDIR": LineKind.DIRECTORY,
    b"FLR": LineKind.DIRECTORY,
    b"LIB": LineKind.DIRECTORY,
}
_VMS = re.compile(
    rb"(\S+;\d{1,5})(?: *$| +(?:\d+(?:/\d+)? +\d\d?-[A-Z]{3}-\d{4} |%|no privilege|insufficient priv))", re.IGNORECASE
)
_VMS_DIRECTORY = re.compile(rb"\.DIR;1$", re.IGNORECASE)
_SUMMARY = re.compile(
    rb"(?:total|insgesamt|totale|totaal) +[\d.,]+[KMG]?|(?:Grand )?Total of \d.*|Directory (?:of )?\S*[:\\].*"
    rb"| *\d+ (?:File|Dir)\(s\) .*| *Volume (?:Unit|in drive|Serial) .*"
    rb"|\s+\d+(?:/\d+)? +\d\d?-[A-Z]{3}-\d{4} .*|\s*",  # the columns of a long name in OpenVMS
    re.IGNORECASE,
)


def long_listing_of(lines: Sequence[bytes]) -> tuple[list[ListingLine], list[bytes]]:
    """Returns the entries, and the lines that are neither an entry nor a known heading or total."""
    if lines and _MEMBERS_HEADING.match(lines[0]):
        members = [(_MEMBER.match(line), line) for line in lines[1:]]
        return (
            [ListingLine(name[0], LineKind.FILE) for name, _ in members if name],
            [line for name, line in members if not name],
        )
    found: list[ListingLine] = []
    unknown = []
    for line in lines:
        if len(line) > MAX_LINE_BYTES:
            unknown.append(line)
        elif listed := _unix(line) or _windows(line) or _data_set(line) or _vms(line):
            found.append(listed)
        elif columns := _IBM_I.fullmatch(line):
            _add_object(found, *columns.groups())
        elif not _SUMMARY.fullmatch(line):
            unknown.append(line)
    return found, unknown


def name_of(line: bytes) -> ListingLine:
    """Parses a line of NLST."""
    name = line.removeprefix(b"./")
    return _vms(name) or ListingLine(
        name.removesuffix(b"/"), LineKind.DIRECTORY if name.endswith(b"/") else LineKind.UNKNOWN
    )


def _unix(line: bytes) -> ListingLine | None:
    if not _UNIX_MODE.match(line) or not (columns := _UNIX_END.search(line) or _UNIX_TRANSLATED.match(line)):
        return None
    kind = _UNIX_KINDS.get(line[:1], LineKind.SPECIAL)
    name = line[columns.end() :]
    return ListingLine(name.partition(b" -> ")[0] if kind == LineKind.LINK else name, kind, int(columns[1]))


def _windows(line: bytes) -> ListingLine | None:
    if not (columns := _WINDOWS.match(line)):
        return None
    name = line[columns.end() :]
    if columns[2]:
        return ListingLine(name, LineKind.FILE, int(columns[2].translate(None, b",.")))
    return ListingLine(name, LineKind.DIRECTORY if columns[1] == b"DIR" else LineKind.LINK)


def _data_set(line: bytes) -> ListingLine | None:
    """A partitioned data set is a directory of members. The server recalls a migrated data set when it is read."""
    if not (columns := _DATA_SET.fullmatch(line.rstrip())):
        return None
    if columns["prefix"] or columns["type"] == b"PO":
        return ListingLine(columns["name"], LineKind.DIRECTORY)
    is_sequential = not columns["group"] and columns["type"] in (None, b"PS")
    return ListingLine(columns["name"], LineKind.FILE if is_sequential else LineKind.SPECIAL)


def _vms(line: bytes) -> ListingLine | None:
    """A file's name includes its version, because each version has its own content."""
    if not (columns := _VMS.match(line)):
        return None
    name, is_directory = _VMS_DIRECTORY.subn(b"", columns[1])
    return ListingLine(name, LineKind.DIRECTORY if is_directory else LineKind.FILE)


def _add_object(found: list[ListingLine], size: bytes | None, type_name: bytes, name: bytes) -> None:
    """Adds an object of IBM i. A database file has no content itself, and is followed by its members.

    They are named FILE.MEMBER, and replace it, or FILE/MEMBER, which makes it a directory.
    """
    if type_name == b"MEM":
        container, slash, _ = name.partition(b"/")
        if found and found[-1].name == (container if slash else name.rpartition(b".")[0]):
            found.pop()
        found.append(ListingLine(container, LineKind.DIRECTORY if slash else LineKind.FILE))
    else:
        found.append(
            ListingLine(
                name.removesuffix(b"/"),
                _IBM_I_KINDS.get(type_name, LineKind.SPECIAL),
                int(size) if size and type_name == b"STMF" else None,
            )
        )
