"""Reads email addresses as people type and paste them.

The state machine uses only the functions above `addresses_of`, which do not depend on Python's version of Unicode.
"""

from __future__ import annotations

import re
import unicodedata

from raftmft.text.display import clipped

MAX_ADDRESS_CHARS = 254
_ATOM = r"[\w!#$%&'*+/=?^`{|}~-]+"
_ADDRESS = re.compile(rf"(?=[^@]{{1,64}}@){_ATOM}(\.{_ATOM})*@[\w-]+(\.[\w-]+)*", re.ASCII)
_QUOTED_NAME = re.compile(r'"[^"]*"\s*(?=<)')
_OUTLOOK_LINK = re.compile(r"<mailto:[^<>]*>(?=>)", re.IGNORECASE)
_INVISIBLE = dict.fromkeys([0xAD, *range(0x200B, 0x2010), *range(0x202A, 0x202F), *range(0x2060, 0x206A), 0xFEFF])
_INTERNATIONAL = re.compile(
    r"[^\x00-\xa0\xad\u061c\u1680\u180e\u2000-\u206f\u3000-\u3002\ud800-\uf8ff\ufe00-\ufe0f\ufeff-\uff20\ufff0-\uffff"
    r"\U000e0000-\U0010ffff]"
)
"""A character beyond ASCII, except controls, spaces, invisible marks, and punctuation that word processors add."""


def is_address(text: str, allows_utf8: bool = True) -> bool:
    """Returns whether a text is a bare address, which is safe in an SMTP command and in a header.

    Its domain is ASCII. With UTF-8 before the @, the limits apply to its bytes.
    """
    if allows_utf8 and len(text) <= MAX_ADDRESS_CHARS:
        local, at, domain = text.rpartition("@")
        text = _INTERNATIONAL.sub(lambda found: "x" * len(found[0].encode()), local) + at + domain
    return len(text) <= MAX_ADDRESS_CHARS and "=?" not in text and _ADDRESS.fullmatch(text) is not None


def is_link_address(text: str, allows_utf8: bool) -> bool:
    """Returns whether a text is an address in the form in which links store it."""
    return is_address(text, allows_utf8) and text == lowered(text)


def lowered(text: str) -> str:
    """Returns a text with its ASCII letters in lowercase, like SQLite's `lower`."""
    return re.sub("[A-Z]+", lambda found: found[0].lower(), text)


def mailbox_of(address: str) -> str:
    """Returns what the spellings of an address have in common: it has no capitals, and no tag like "+orders"."""
    local, _, domain = lowered(address).rpartition("@")
    return f"{local.partition('+')[0]}@{domain}"


def addresses_of(text: str) -> list[str]:
    """Returns the addresses in a list like `a@example.org; "Lee, Ann" <ann@example.org>`. Raises ValueError.

    Each domain is converted to lowercase ASCII. Before the @, letters beyond ASCII are composed and made lowercase.
    """
    addresses: list[str] = []
    unquoted_name = ""
    text = _QUOTED_NAME.sub("", _OUTLOOK_LINK.sub("", text.translate(_INVISIBLE)))
    for item, separator in re.findall(r"([^,;\r\n]*)([,;\r\n]?)", text):
        name, bracket, rest = item.strip().partition("<")
        if bracket:  # a mail program may omit the quotes of "Lee, Ann"
            words = [word for word in name.split() if "@" in word and word.strip("'()").lower() not in rest.lower()]
            words = [*words, rest.removesuffix(">").strip()]
            unquoted_name = ""
        elif name and "@" not in name and not unquoted_name and separator == ",":
            words = []
            unquoted_name = name
        else:
            words = [*filter(None, [unquoted_name]), *name.split()]
        addresses += map(_bare, words)
    return addresses


def address_of(text: str) -> str:
    """Like `addresses_of`, for exactly one address."""
    addresses = addresses_of(text)
    if len(addresses) != 1:
        raise ValueError(f"'{clipped(text, 64)}' is not one email address like name@example.org")
    return addresses[0]


def folded_address(text: str) -> str:
    """Returns a bare address in lowercase, or "" if the text is anything else."""
    try:
        return lowered(_bare(text.translate(_INVISIBLE)))
    except ValueError:
        return ""


def _bare(word: str) -> str:
    unquoted = word[1:-1] if word[:1] in ("'", '"') and word.endswith(word[0]) else word
    local, _, domain = re.sub("(?i)^mailto:", "", unquoted).rpartition("@")
    is_short = max(len(local), len(domain)) <= MAX_ADDRESS_CHARS
    try:  # the conversion takes quadratic time
        address = f"{_normalized(local)}@{_ascii_domain(domain.lower())}" if is_short else ""
    except UnicodeError:
        address = ""
    if not is_address(address):
        raise ValueError(f"'{clipped(word, 64)}' is not an email address like name@example.org")
    return address


def _normalized(local: str) -> str:
    return "".join(
        letter if letter.isascii() or len(letter.lower()) > 1 else letter.lower()
        for letter in unicodedata.normalize("NFC", local)
    )


def _ascii_domain(domain: str) -> str:
    # Python's codec implements IDNA 2003, which would turn these letters into those of another domain.
    if not {"ß", "ς"}.isdisjoint(domain):
        return ".".join(
            label if label.isascii() else f"xn--{label.encode('punycode').decode()}" for label in domain.split(".")
        )
    return domain.encode("idna").decode()
