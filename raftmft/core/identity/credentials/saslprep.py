"""Normalizes user names and passwords, so that they do not depend on the keyboard or client.

An "ü" can be typed as one character or as two, and Unicode has several kinds of spaces. SSH specifies little about
this, so these rules apply:

- *Passwords* are normalized like RFC 8265's OpaqueString: every kind of space becomes U+0020, and the text is converted
  to NFC.
- *User names* arrive from asyncssh after SASLprep (RFC 4013). By then, "²" has become "2", and a name with a character
  newer than Unicode 3.2 has ended the connection. A user can therefore log in only if SASLprep leaves the name
  unchanged.

The state stores the values that it is given. Only code that proposes a command or compares values calls this module.
"""

from __future__ import annotations

import stringprep
import unicodedata
from collections.abc import Callable

_PROHIBITED: tuple[Callable[[str], bool], ...] = (
    stringprep.in_table_c12,
    stringprep.in_table_c21_c22,
    stringprep.in_table_c3,
    stringprep.in_table_c4,
    stringprep.in_table_c5,
    stringprep.in_table_c6,
    stringprep.in_table_c7,
    stringprep.in_table_c8,
    stringprep.in_table_c9,
)


def password_of(text: str) -> str:
    """Returns the normalized form in which a password is hashed."""
    return composed("".join(" " if unicodedata.category(character) == "Zs" else character for character in text))


def password_forms(text: str) -> tuple[str, ...]:
    """Returns the distinct forms of a password to try against a hash, with the normalized form first.

    Older hashes may have been computed from the raw text or its SASLprep form. For most passwords, all forms are
    identical. The number of forms depends only on the text.
    """
    forms = [password_of(text), text]
    try:
        forms.append(saslprep(text))
    except ValueError:
        pass
    return tuple(dict.fromkeys(forms))


def composed(text: str) -> str:
    """Returns the text in NFC, which combines a letter and its accents into one character where possible."""
    return unicodedata.normalize("NFC", text)


def decomposed(text: str) -> str:
    """Returns the text in NFD, in which accents follow their letters as separate characters."""
    return unicodedata.normalize("NFD", text)


def login_name(name: str) -> str:
    """Returns the name in the composed form under which a user can log in. Raises ValueError if there is none."""
    name = composed(name)
    for character in name:
        try:
            arrives = saslprep(character)
        except ValueError:
            raise ValueError(
                f"{_shown(character)} cannot be in a user name: SSH's rules for names (SASLprep) refuse "
                "it, so that the user could never log in; leave it out"
            ) from None
        if arrives != character:
            instead = f": call the user {other}" if (other := _saslprep_or_empty(name)) else ""
            raise ValueError(
                f"{_shown(character)} in a user name reaches the server as '{arrives}' (SASLprep), so "
                f"that the user could never log in{instead}"
            )
    try:
        return saslprep(name)
    except ValueError as error:
        raise ValueError(
            f"the user could never log in: SSH's rules for names (SASLprep) refuse it, since it has {error}"
        ) from None


def saslprep(text: str) -> str:
    """Applies RFC 4013 for stored strings. Raises ValueError that describes the prohibited characters."""
    for character in text:
        if stringprep.in_table_a1(character):
            raise ValueError(_shown(character))
    text = unicodedata.normalize(
        "NFKC",
        "".join(
            " " if stringprep.in_table_c12(character) else character
            for character in text
            if stringprep.in_table_c12(character) or not stringprep.in_table_b1(character)
        ),
    )
    for character in text:
        if any(is_prohibited(character) for is_prohibited in _PROHIBITED):
            raise ValueError(_shown(character))
    leftwards = [stringprep.in_table_d1(character) for character in text]
    if any(leftwards) and not (leftwards[0] and leftwards[-1] and not any(map(stringprep.in_table_d2, text))):
        raise ValueError("characters that are written from right to left beside others")
    return text


def _saslprep_or_empty(name: str) -> str:
    try:
        return saslprep(name)
    except ValueError:
        return ""


def _shown(character: str) -> str:
    return f"'{character}' (U+{ord(character):04X})" if character.isprintable() else f"U+{ord(character):04X}"
