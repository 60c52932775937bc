"""User names and passwords in one form, whatever keyboard and client they come from.

The same "ü" is typed as one character or as two, a blank may be a wide one. SSH's own rules say little, so:

- *Passwords* have the form of RFC 8265's OpaqueString: every blank is a space, what can be composed is (NFC).
- *User names* reach us as asyncssh has them, by SASLprep (RFC 4013): "²" is "2" by then, and a connection whose user
  name has a character from after Unicode 3.2 is ended. So a user can log in only if the name arrives as it stands.

The state keeps what it is given: only code that proposes a command, or compares, asks here.
"""

from __future__ import annotations

import stringprep
import unicodedata
from collections.abc import Callable

_PROHIBITED: tuple[Callable[[str], bool], ...] = (
    stringprep.in_table_c12, stringprep.in_table_c21_c22, stringprep.in_table_c3, stringprep.in_table_c4,
    stringprep.in_table_c5, stringprep.in_table_c6, stringprep.in_table_c7, stringprep.in_table_c8,
    stringprep.in_table_c9)


def password_of(text: str) -> str:
    """The form in which a password is hashed."""
    return composed("".join(" " if unicodedata.category(character) == "Zs" else character for character in text))


def password_forms(text: str) -> tuple[str, ...]:
    """What a hash may be of if this password is right, the usual form first: also as it is, and by SASLprep, for hashes
    from before there was one form. For most passwords that is one and the same. How many there are depends on nothing
    but the text.
    """
    forms = [password_of(text), text]
    try:
        forms.append(saslprep(text))
    except ValueError:
        pass
    return tuple(dict.fromkeys(forms))


def composed(text: str) -> str:
    """The text with each letter and its accents in one character, where there is one."""
    return unicodedata.normalize("NFC", text)


def decomposed(text: str) -> str:
    """The text with accents behind their letters."""
    return unicodedata.normalize("NFD", text)


def login_name(name: str) -> str:
    """The name, composed, under which a user can log in. ValueError of one line if there is no way to."""
    name = composed(name)
    for character in name:
        try:
            arrives = saslprep(character)
        except ValueError:
            raise ValueError(f"{_shown(character)} cannot be in a user name: SSH's rules for names (SASLprep) refuse "
                             "it, so that the user could never log in; leave it out") from None
        if arrives != character:
            instead = f": call the user {other}" if (other := _or_nothing(name)) else ""
            raise ValueError(f"{_shown(character)} in a user name reaches the server as '{arrives}' (SASLprep), so "
                             f"that the user could never log in{instead}")
    try:
        return saslprep(name)
    except ValueError as error:
        raise ValueError(f"the user could never log in: SSH's rules for names (SASLprep) refuse it, since it has "
                         f"{error}") from None


def saslprep(text: str) -> str:
    """RFC 4013, for stored strings. ValueError says what the text has that is refused."""
    for character in text:
        if stringprep.in_table_a1(character):
            raise ValueError(_shown(character))
    text = unicodedata.normalize("NFKC", "".join(
        " " if stringprep.in_table_c12(character) else character for character in text
        if stringprep.in_table_c12(character) or not stringprep.in_table_b1(character)))
    for character in text:
        if any(is_prohibited(character) for is_prohibited in _PROHIBITED):
            raise ValueError(_shown(character))
    leftwards = [stringprep.in_table_d1(character) for character in text]
    if any(leftwards) and not (leftwards[0] and leftwards[-1] and not any(map(stringprep.in_table_d2, text))):
        raise ValueError("characters that are written from right to left beside others")
    return text


def _or_nothing(name: str) -> str:
    try:
        return saslprep(name)
    except ValueError:
        return ""


def _shown(character: str) -> str:
    return f"'{character}' (U+{ord(character):04X})" if character.isprintable() else f"U+{ord(character):04X}"
