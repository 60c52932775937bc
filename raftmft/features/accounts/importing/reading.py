"""Decodes a file, detects its format from its content, and calls the matching reader."""

from __future__ import annotations

import codecs
import re

from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.passwd import looks_like
from raftmft.features.accounts.importing.sftpgo import read_sftpgo
from raftmft.features.accounts.importing.sheet import read_sheet
from raftmft.text.encodings import LATIN_1, WINDOWS_1252, decode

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
        text, used = decode(_as_utf8(file, data, encoding) if encoding else data)
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None
    if used in (WINDOWS_1252, LATIN_1):
        _check_windows_1252(file, data, used)
        found.remarks.append(
            f"{file} is not UTF-8 and is read as Windows-1252; use --encoding to choose another encoding"
        )
    if "\0" in text:
        raise ConfigError(f"{file} ends with zero bytes, so it is damaged; copy the file again")
    return _FENCE.sub("", text.lstrip("\ufeff"))


def _as_utf8(file: str, data: bytes, encoding: str) -> bytes:
    try:
        if codecs.lookup(encoding).name in _NOT_FOR_FILES:
            raise LookupError(encoding)
        return data.decode(encoding).encode()
    except LookupError:
        raise UnknownEncoding(
            "--encoding is not a known encoding; use a name such as cp1250, cp850 or mac-roman."
        ) from None
    except ValueError:
        raise ConfigError(f"{file} is not valid {encoding} text; give another --encoding") from None


def _check_windows_1252(file: str, data: bytes, used: str) -> None:
    """Raises ConfigError if reading the file as Windows-1252 would corrupt names and passwords."""
    for number, line in enumerate(data.splitlines(), 1):
        if not line.isascii() and "\ufffd" not in line.decode(errors="replace"):
            raise ConfigError(f"{file}: line {number} is UTF-8, but other lines are not; save all of it as UTF-8")
    if used != WINDOWS_1252:
        raise ConfigError(f"{file} is neither Unicode nor Windows-1252; give its --encoding, such as cp850")
