"""./scripts/soak: rounds with seeds of their own until the time is over; the first that fails ends it."""

from __future__ import annotations

from itertools import islice

import pytest

from tests.soaks import __main__ as soak


def test_each_round_goes_on_with_further_seeds() -> None:
    _, rounds = soak.KINDS["sim"]
    assert [words[2] for words in islice(rounds(), 3)] == ["0", "20", "40"]


@pytest.mark.parametrize(("module", "code", "told"), [
    ("this", 0, "all well"), ("tests.missing", 1, "failed in round 1")])
def test_a_round_that_fails_ends_the_soak(module, code, told, monkeypatch, capfd) -> None:
    monkeypatch.setitem(soak.KINDS, "sim", ("", lambda: iter([[module]])))
    monkeypatch.setattr("sys.argv", ["soak", "sim", "--minutes", "0"])
    assert soak.main() == code
    assert told in capfd.readouterr().out
