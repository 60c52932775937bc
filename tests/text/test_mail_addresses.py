"""Email addresses as people type and paste them."""

import pytest

from raftmft.text.mail_addresses import address_of, addresses_of, folded_address, is_address

ANN = "ann@example.org"
BOB = "bob@example.org"


@pytest.mark.parametrize(
    "text",
    [
        f"{ANN}, {BOB}",
        f" {ANN} {BOB};",
        f"{ANN}\r\n{BOB}\n",
        f"{ANN}\u00a0{BOB}",
        f"mailto:{ANN}; bob@EXAMPLE.org",
        f'"Lee, Ann" <{ANN}>; "Roe; Bob" <{BOB}>',
        f"Lee, Ann <{ANN}>; Roe, Bob (IT) <{BOB}>",
        f"'{ANN}' <{ANN}>; {BOB} <{BOB}>",
        f"'{ANN}'; \"{BOB}\"",
        f"{ANN} Bob <{BOB}>",
        f"{ANN}<mailto:{ANN}>; Bob <{BOB}<mailto:{BOB}>>",
        f"\u202a{ANN}\u202c, \u2068b\u00adob@exam\u200bple.org\u2069",
    ],
)
def test_a_pasted_list_gives_its_addresses(text: str) -> None:
    assert addresses_of(text) == [ANN, BOB]


@pytest.mark.parametrize(
    ("typed", "stored"),
    [
        ("Ann@MÜLLER.example", "Ann@xn--mller-kva.example"),
        ("ann@straße.example", "ann@xn--strae-oqa.example"),
        ("JO\u0308rg@example.org", "Jörg@example.org"),
        ("用户@例子.example", "用户@xn--fsqu00a.example"),
        ("o'neil+orders@example.org", "o'neil+orders@example.org"),
    ],
)
def test_the_domain_and_international_letters_are_normalized(typed: str, stored: str) -> None:
    assert address_of(typed) == stored and folded_address(typed) == stored.lower()


@pytest.mark.parametrize(
    "text",
    [
        "ann",
        "ann@",
        "@example.org",
        "a@b@example.org",
        "ann..lee@example.org",
        "ann@example..org",
        "j\x85@example.org",
        f"{ANN}\r\nBcc: {BOB}",
        f"{ANN}\nSubject: hello",
        f"{ANN}> NOTIFY=NEVER",
        f"{ANN}\0",
        "ann@\ud800.example",
        "=?utf-8?q?bob=40example.org?=@example.org",
        f"{'a' * 65}@example.org",
        f"a@{'ü' * 300}.example",
        f"{'ö' * 33}@example.org",
        "\ud800@example.org",
        "“ann@example.org",
        "bob，ann@example.org",
        f"bob; Ann <{ANN}>",
        f"Ann <{ANN}> Bob <{BOB}>",
        f"{ANN}, bob",
        "bob,",
    ],
)
def test_anything_else_is_refused_in_one_line_and_no_recipient_is_dropped(text: str) -> None:
    with pytest.raises(ValueError, match=r"\A[^\r\n]* is not an email address like name@example.org\Z"):
        addresses_of(text)
    assert not is_address(text) and not folded_address(text)
