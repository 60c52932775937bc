"""What a new password must be. Asked where it is hashed: the state machine never sees one."""

from __future__ import annotations

MUST_CHANGE = "must_change_password"
"""The code by which a node tells its worker to ask for a new password; the text is for the user."""


def problem_of(password: str, user: str, min_length: int, kinds: int) -> str | None:
    """One line that says what is asked, or None. Where there is any rule, the user's name is no part of it either."""
    if len(password) < min_length:
        return f"a password has at least {min_length} characters"
    if len({(letter.islower(), letter.isupper(), letter.isdigit()) for letter in password}) < kinds:
        return f"a password has at least {kinds} of: small letters, capitals, digits, other characters"
    if max(min_length, kinds) > 1 and len(user) > 2 and user.casefold() in password.casefold():
        return "a password does not contain its user's name"
    return None
