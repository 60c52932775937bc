"""Detects the format of a file from its content, and calls the matching reader."""

from __future__ import annotations

import re

import click

from raftmft.cli.importing.findings import MAX_FILE_BYTES, Findings
from raftmft.cli.importing.sftpgo import read_sftpgo
from raftmft.cli.importing.sheet import read_sheet
from raftmft.cli.importing.unix import Tree, looks_like, read_unix
from raftmft.cli.inputs import read_bytes
from raftmft.errors import ConfigError
from raftmft.text.encodings import text_of_bytes

_JSON = re.compile(r'\s*(\{|\[\s*[\[{\]]|/[/*].*\s*\{)')
_FENCE = re.compile(r"^```[a-z]*$", re.MULTILINE)
"""A code fence around text that was copied from a wiki or a chat."""
_PACKED = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")


def read(found: Findings, file: str, tree: Tree = Tree(), *, encoding: str | None = None,
         with_passwords: bool = True) -> None:
    """Fills the findings with at least one user, or raises ConfigError. "-" is standard input."""
    text = _text(found, file, encoding)
    if not _JSON.match(text) and looks_like("passwd", text):
        read_unix(found, file, text, tree, with_passwords=with_passwords)
    elif looks_like("shadow", text):
        raise ConfigError(f"{file} is a shadow file; give the passwd file, and pass this one with --shadow")
    elif tree != Tree():
        raise click.UsageError(f"{file} is not a passwd file; --root, --shadow, --group-file, --authorized-keys and "
                               "--min-uid apply only to passwd files.")
    else:
        (read_sftpgo if _JSON.match(text) else read_sheet)(found, file, text, with_passwords=with_passwords)
    found.check()
    if not found.users:
        hint = "see --min-uid" if looks_like("passwd", text) else "give a file with at least one"
        raise ConfigError(f"there is no user to import in {file}; {hint}")


def _text(found: Findings, file: str, encoding: str | None) -> str:
    try:
        data = read_bytes(file, most_bytes=MAX_FILE_BYTES)
    except ConfigError as error:
        raise click.UsageError(str(error)) from None
    if data.startswith(_PACKED):
        raise ConfigError(f"{file} is a workbook or an archive; save it as CSV, or unpack it")
    try:
        text = text_of_bytes(data.decode(encoding).encode() if encoding else data)
    except LookupError:
        raise click.UsageError("--encoding is not a known encoding; use a name such as cp1250, cp850 or "
                               "mac-roman.") from None
    except ValueError as error:
        if encoding:
            raise ConfigError(f"{file} is not valid {encoding} text; give another --encoding") from None
        # If only some lines are UTF-8, either encoding would corrupt names and passwords.
        if b"\0" in data or any(not line.isascii() and "\ufffd" not in line.decode(errors="replace")
                                for line in data.splitlines()):
            raise ConfigError(f"{file}: {error}") from None
        text = text_of_bytes(data.decode("cp1252", "replace").encode())
        found.remarks.append(f"{file} is not UTF-8 and is read as Windows-1252; use --encoding to choose another "
                             "encoding")
    if "\0" in text:
        line = text.partition("\0")[0].count("\n") + 1
        raise ConfigError(f"{file}, line {line}: the file contains zero bytes, so it is not text; copy the file again")
    return _FENCE.sub("", text.lstrip("\ufeff"))
