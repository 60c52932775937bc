"""Reads email addresses as people type and paste them. The state machine uses only `is_address` and `mailbox_of`."""

from __future__ import annotations

import re

from raftmft.text.display import clipped

MAX_ADDRESS_CHARS = 254
_ATOM = r"[\w!#$%&'*+/=?^`{|}~-]+"
_ADDRESS = re.compile(rf"(?=[^@]{{1,64}}@){_ATOM}(\.{_ATOM})*@[\w-]+(\.[\w-]+)*", re.ASCII)
_QUOTED_NAME = re.compile(r'"[^"]*"\s*(?=<)')
_OUTLOOK_LINK = re.compile(r"<mailto:[^<>]*>(?=>)", re.IGNORECASE)
_INVISIBLE = dict.fromkeys([0xAD, *range(0x200B, 0x2010), *range(0x202A, 0x202F), *range(0x2060, 0x206A), 0xFEFF])


def is_address(text: str) -> bool:
    """Returns whether a text is a bare address in ASCII, which is safe in an SMTP command and in a header."""
    return len(text) <= MAX_ADDRESS_CHARS and "=?" not in text and _ADDRESS.fullmatch(text) is not None


def mailbox_of(address: str) -> str:
    """Returns what the spellings of an address have in common: it has no capitals, and no tag like "+orders"."""
    local, _, domain = address.lower().rpartition("@")
    return f"{local.partition('+')[0]}@{domain}"


def addresses_of(text: str) -> list[str]:
    """Returns the addresses in a list like `a@example.org; "Lee, Ann" <ann@example.org>`. Raises ValueError.

    Each domain is converted to lowercase ASCII.
    """
    addresses: list[str] = []
    unquoted_name = ""
    text = _QUOTED_NAME.sub("", _OUTLOOK_LINK.sub("", text.translate(_INVISIBLE)))
    for item, separator in re.findall(r"([^,;\r\n]*)([,;\r\n]?)", text):
        name, bracket, rest = item.strip().partition("<")
        if bracket:  # a mail program may omit the quotes of "Lee, Ann"
            words = [word for word in name.split() if "@" in word and word.strip("'()").lower() not in rest.lower()]
            words, unquoted_name = [*words, rest.removesuffix(">").strip()], ""
        elif name and "@" not in name and not unquoted_name and separator == ",":
            words, unquoted_name = [], name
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
    """Returns a bare address in lowercase ASCII, or "" if the text is anything else."""
    try:
        return _bare(text.translate(_INVISIBLE)).lower()
    except ValueError:
        return ""


def _bare(word: str) -> str:
    unquoted = word[1:-1] if word[:1] in ("'", '"') and word.endswith(word[0]) else word
    local, _, domain = re.sub("(?i)^mailto:", "", unquoted).rpartition("@")
    try:  # the conversion takes quadratic time
        address = f"{local}@{_ascii_domain(domain.lower())}" if len(domain) <= MAX_ADDRESS_CHARS else ""
    except UnicodeError:
        address = ""
    if not is_address(address):
        raise ValueError(f"'{clipped(word, 64)}' is not an email address like name@example.org")
    return address


def _ascii_domain(domain: str) -> str:
    # Python's codec implements IDNA 2003, which would turn these letters into those of another domain.
    if not {"ß", "ς"}.isdisjoint(domain):
        return ".".join(label if label.isascii() else f"xn--{label.encode('punycode').decode()}"
                        for label in domain.split("."))
    return domain.encode("idna").decode()
