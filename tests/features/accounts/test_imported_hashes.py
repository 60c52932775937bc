"""Hashes of old servers go on working, and none makes a node pay more than a bound."""

from __future__ import annotations

import bcrypt
import pytest

from raftmft.node.keys import hashes
from raftmft.node.keys.hashes import password_matches, problem_of
from tests.support.accounts.password_hashes import HASHES, PASSWORD

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("scheme", HASHES)
def test_only_the_correct_password_matches(scheme: str) -> None:
    stored = HASHES[scheme]
    assert problem_of(stored) is None and password_matches(stored, PASSWORD)
    for wrong in ("", "old password", PASSWORD + "\0more", "\ud800", "x" * 1000, stored):
        assert not password_matches(stored, wrong)


@pytest.mark.parametrize("scheme", HASHES)
def test_a_hash_without_its_digest_is_reported_as_damaged(scheme: str) -> None:
    stored = HASHES[scheme].rpartition("$")[0] + "$"
    assert "damaged" in str(problem_of(stored)) and not password_matches(stored, PASSWORD)


@pytest.mark.parametrize(
    ("scheme", "cost", "most", "more"),
    [
        ("argon2", "m=64", "m=262144", "m=262145"),
        ("argon2", "t=1", "t=16384", "t=16385"),
        ("argon2", "p=2", "p=16", "p=17"),
        ("yescrypt", "j9T", "jDT", "jET"),
        ("bcrypt", "$04$", "$14$", "$15$"),
        ("sha256", "=1000", "=1000000", "=1000001"),
        ("pbkdf2-sha1", "$10$", "$1000000$", "$1000001$"),
    ],
)
def test_each_cost_parameter_of_a_hash_is_limited(scheme: str, cost: str, most: str, more: str) -> None:
    assert problem_of(HASHES[scheme].replace(cost, most)) is None
    assert "too expensive to verify" in str(problem_of(HASHES[scheme].replace(cost, more)))


def test_a_hash_above_the_cost_limit_is_not_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hashes, "MAX_CRYPT_ROUNDS", 999)
    assert not password_matches(HASHES["sha256"], PASSWORD)


@pytest.mark.parametrize("stored", ["", "*", "*0", "!" + HASHES["md5"], "abJnggxhB/yWI", "$apr1$a$b", PASSWORD])
def test_no_password_matches_an_unknown_hash_scheme(stored: str) -> None:
    assert "is not one of" in str(problem_of(stored))
    assert not password_matches(stored, PASSWORD) and not password_matches(stored, "")


def test_bcrypt_truncates_a_long_password_as_the_old_server_did() -> None:
    assert password_matches(bcrypt.hashpw(b"x" * 72, bcrypt.gensalt(4)).decode(), "x" * 80)
