"""What a search for file names matches."""

import pytest

from raftmft.text.name_query import NameQuery


@pytest.mark.parametrize(
    ("typed", "matching", "other"),
    [
        ("PORT", "Report.pdf", "Repot.pdf"),
        (" may  2026 ", "2026-May.csv", "2025-May.csv"),
        ("ÜBER", "u\u0308bersicht", "ubersicht"),
        ("u\u0308ber", "Übersicht", "Ubersicht"),
        ("테스트", "\u1110\u1166\u1109\u1173\u1110\u1173.txt", "테스.txt"),
        ("STRASSE", "Straße", "Strase"),
        ("οδος", "ΟΔΟΣΤΡΩΜΑ", "ΟΔΟ"),
        ("istanbul IRMAK", "İstanbul \u0131rmak", "Istanbul"),
        ("100%", "100% done", "1000 done"),
        ("a_b", "a_b", "a-b"),
        ("\\'\"", "a\\'\"b", "a'\"b"),
        ("*.PDF", "a\nb.pdf", "a.pdf.txt"),
        ("[1]*", "[1] notes", "1 notes"),
        ("m?ller", "Herr Mu\u0308ller", "Herr Mueller"),
        ("caf", "caf\udce9", "\udcff"),
        ("caf\udce9", "caf\udce9", "cafe"),
        ("*a" * 100 + "b", "a" * 254 + "b", "a" * 255),
    ],
)
def test_a_query_matches_one_name_and_not_the_other(typed, matching, other):
    typed, matching, other = (text.encode("utf-8", "surrogateescape") for text in (typed, matching, other))
    assert NameQuery(typed).matches(matching) and not NameQuery(typed).matches(other)


@pytest.mark.parametrize("typed", [b"", b" \t", b"a" * 256])
def test_an_empty_or_overlong_query_is_refused(typed):
    with pytest.raises(ValueError, match="part of"):
        NameQuery(typed)
