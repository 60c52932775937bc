"""Names and passwords in one form: as asyncssh changes names, and so that whoever may log in can."""

from __future__ import annotations

import unicodedata

import pytest
from asyncssh.saslprep import SASLPrepError
from asyncssh.saslprep import saslprep as asyncssh_has_it

from raftmft.core.identity.credentials.saslprep import login_name, password_forms, password_of, saslprep

APART = "Ju\u0308rgen"


@pytest.mark.slow
def test_names_are_changed_as_asyncssh_changes_them() -> None:
    """One by one, and beside others: what is written from right to left must stand at both ends."""
    for code in (*range(0x3400), *range(0xD7F0, 0x10000), *range(0x1D000, 0x1F700), *range(0xE0000, 0xE0100)):
        for text in (chr(code), f"a{chr(code)}", f"\u05d0{chr(code)}\u05d0"):
            try:
                expected = asyncssh_has_it(text)
            except SASLPrepError:
                with pytest.raises(ValueError):
                    saslprep(text)
            else:
                assert saslprep(text) == expected, ascii(text)


@pytest.mark.parametrize("name", ["acme", "Jürgen", "Łódź", "名前", "a b", "o'neill", "שלום"])
def test_a_valid_login_name_is_preserved_in_composed_form(name: str) -> None:
    assert login_name(name) == name
    assert login_name(unicodedata.normalize("NFD", name)) == name, "typed on a system that takes letters apart"


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("labor²", "'²' (U+00B2) in a user name reaches the server as '2'"),
        ("labor²", "call the user labor2"),
        ("x😀", "'😀' (U+1F600) cannot be"),
        ("ﬁles", "call the user files"),
        ("aשb", "from right to left"),
    ],
)
def test_credentials_that_could_never_log_in_are_refused_with_the_character(name: str, said: str) -> None:
    with pytest.raises(ValueError) as refusal:
        login_name(name)
    assert said in str(refusal.value) and "\n" not in str(refusal.value)


def test_passwords_that_look_identical_are_normalized_to_one_form() -> None:
    assert password_of(APART) == password_of("Jürgen") == "Jürgen"
    assert password_of("a\u00a0b\u2003c") == "a b c"
    assert password_of("qm²x gehµeim 😀") == "qm²x gehµeim 😀", "only what looks the same is the same"


def test_most_passwords_cost_one_hash() -> None:
    assert password_forms("correct horse") == ("correct horse",)
    assert password_forms("Jürgen 😀") == ("Jürgen 😀",)
    assert password_forms("gehµeim") == ("gehµeim", "geh\u03bceim")
    assert password_forms(APART) == ("Jürgen", APART)
