"""A join token's text: read back exactly, and each kind of damage answered by one line that quotes nothing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftmft.errors import ConfigError
from raftmft.wire.token import JoinToken, decode_token, encode_token, find_token

TOKEN = JoinToken("c0ffee", "ab" * 32, bytes(range(32)), 1_700_000_000_000, ("10.0.0.1:7400", "[::1]:7400"))


def test_a_token_round_trips_and_its_repr_hides_the_secret() -> None:
    text = encode_token(TOKEN)
    assert decode_token(f"  {text}\n") == TOKEN and text.startswith("rmft1.")
    assert "secret" not in repr(TOKEN)


def test_every_truncation_and_every_changed_character_is_refused() -> None:
    text = encode_token(TOKEN)
    for cut in range(len(text)):
        with pytest.raises(ConfigError) as caught:
            decode_token(text[:cut])
        assert "\n" not in str(caught.value) and "token" in str(caught.value)
    for at in range(6, len(text) - 1):
        with pytest.raises(ConfigError, match="truncated or altered"):
            decode_token(text[:at] + ("A" if text[at] != "A" else "B") + text[at + 1 :])


@pytest.mark.parametrize("text", ["", "rmft2.abc", "rmft1.", "rmft1.\u00e4", "hello", "rmft1." + "A" * 5000])
def test_an_invalid_token_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="token"):
        decode_token(text)


@pytest.mark.parametrize(
    "form",
    [
        "{}",
        "\n{}\r\n\r\n",
        "'{}'",
        "For one host, until then:\n{}\n",
        "Hi,\nthe token: {} .\nRegards,\nBob",
        "<{}>",
        'raftmft join --token "{}" --advertise b',
    ],
)
@pytest.mark.parametrize("folded", ["", "\n", "\n> ", "=\n", " ", "\r\n>> "])
def test_a_token_is_found_in_wrapped_and_quoted_mail_text(form: str, folded: str) -> None:
    text = encode_token(TOKEN)
    parts = [text[at : at + 70] for at in range(0, len(text), 70)] if folded else [text]
    assert find_token(form.format(folded.join(parts))) == TOKEN


def test_the_last_token_in_a_text_is_used_and_a_damaged_one_is_reported() -> None:
    text = encode_token(TOKEN)
    other = encode_token(replace(TOKEN, cluster_id="other"))
    assert find_token(f"{other}\n{text}\n") == TOKEN
    with pytest.raises(ConfigError, match="truncated or altered"):
        find_token(f"the token: {text[:-9]}\nRegards")
    with pytest.raises(ConfigError, match="not a join token"):
        find_token("hello\n")
