"""Decodes a file, detects its format from its content, and calls the matching reader."""

from __future__ import annotations

import codecs
import re

from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.passwd import looks_like
from raftmft.features.accounts.importing.sftpgo import read_sftpgo
from raftmft.features.accounts.importing.sheet import read_sheet
from raftmft.text.encodings import text_of_bytes

_JSON = re.compile(r"\s*(\{|\[\s*[\[{\]]|/[/*].*\s*\{)")
_FENCE = re.compile(r"^```[a-z]*$", re.MULTILINE)
"""A code fence around text that was copied from a wiki or a chat."""
_PACKED = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")
_NOT_FOR_FILES = ("punycode", "idna")
"""Decoding these takes quadratic time."""


class UnknownEncoding(ConfigError):
    """The name of the encoding is wrong, rather than the file."""


def read_upload(found: Findings, file: str, data: bytes, *, encoding: str | None, with_passwords: bool) -> None:
    """Fills the findings from a CSV file or an SFTPGo dump, with at least one user, or raises ConfigError."""
    text = decoded(found, file, data, encoding)
    if is_passwd(text) or looks_like("shadow", text):
        raise ConfigError(
            f"{file} is a passwd or shadow file, whose users' keys are in other files; import it with "
            "raftmft user import"
        )
    read_text(found, file, text, with_passwords=with_passwords)
    require_users(found, file)


def is_passwd(text: str) -> bool:
    """Whether the text is a passwd file."""
    return not _JSON.match(text) and looks_like("passwd", text)


def read_text(found: Findings, file: str, text: str, *, with_passwords: bool) -> None:
    """Reads a CSV file or an SFTPGo dump."""
    (read_sftpgo if _JSON.match(text) else read_sheet)(found, file, text, with_passwords=with_passwords)


def require_users(found: Findings, file: str, hint: str = "give a file with at least one") -> None:
    """Raises ConfigError if the file has mistakes, or no user."""
    found.check()
    if not found.users:
        raise ConfigError(f"there is no user to import in {file}; {hint}")


def decoded(found: Findings, file: str, data: bytes, encoding: str | None) -> str:
    """Returns the text of a file. Raises ConfigError."""
    if data.startswith(_PACKED):
        raise ConfigError(f"{file} is a workbook or an archive; save it as CSV, or unpack it")
    try:
        if encoding and codecs.lookup(encoding).name in _NOT_FOR_FILES:
            raise LookupError(encoding)
        text = text_of_bytes(data.decode(encoding).encode() if encoding else data)
    except LookupError:
        raise UnknownEncoding(
            "--encoding is not a known encoding; use a name such as cp1250, cp850 or mac-roman."
        ) from None
    except ValueError as error:
        if encoding:
            raise ConfigError(f"{file} is not valid {encoding} text; give another --encoding") from None
        # If only some lines are UTF-8, either encoding would corrupt names and passwords.
        if b"\0" in data or any(
            not line.isascii() and "\ufffd" not in line.decode(errors="replace") for line in data.splitlines()
        ):
            raise ConfigError(f"{file}: {error}") from None
        text = text_of_bytes(data.decode("cp1252", "replace").encode())
        found.remarks.append(
            f"{file} is not UTF-8 and is read as Windows-1252; use --encoding to choose another encoding"
        )
    if "\0" in text:
        line = text.partition("\0")[0].count("\n") + 1
        raise ConfigError(f"{file}, line {line}: the file contains zero bytes, so it is not text; copy the file again")
    return _FENCE.sub("", text.lstrip("\ufeff"))
