"""Hashes of old servers go on working, and none makes a node pay more than a bound."""

from __future__ import annotations

import base64
import hashlib

import bcrypt
import pytest
from argon2 import PasswordHasher

from raftmft.node.keys import hashes
from raftmft.node.keys.hashes import password_matches, problem_of

PASSWORD = "old pässword"


def pbkdf2(digest: str, size: int) -> str:
    return base64.b64encode(hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), b"pepper", 10, size)).decode()


HASHES = {
    "argon2": PasswordHasher(1, 64, 2).hash(PASSWORD),
    "yescrypt": "$y$j9T$CeZ3VPCsTn5FxAwO0CbDr0$NIRJdUKSLg9wvDGzmEnwC/.zZaNE3LqGRODl2vEUz5A",
    "sha512": "$6$TjKalvkzdJN1t8R.$"
              "8tGQd7hLYUAsSalXCxiyCHfyUXkYOKiheIa47oVfMGJNn9XTr3vFDch/47D72yvRnu2aydpkPbJ/BSXc2STl/.",
    "sha256": "$5$rounds=1000$aerlIACkmFArkPZS$e6hLAgT.r5EpqXL6OBkaF7TELyUILEvvYAzb0OEYGD8",
    "md5": "$1$lUE.0jdf$d/nKJ5h9pLAsxLNevcYAk/",
    "bcrypt": "$2y$04$Oou6MOHp.GuS/MJ1ngUUFeV5qa7P8AYvMGUpNmS33BBL39NPDsZ6a",
    "pbkdf2-sha1": f"$pbkdf2-sha1$10$pepper${pbkdf2('sha1', 32)}",
    "pbkdf2-sha256": f"$pbkdf2-sha256$10$pepper${pbkdf2('sha256', 32)}",
    "pbkdf2-sha512": f"$pbkdf2-sha512$10$pepper${pbkdf2('sha512', 64)}",
    "pbkdf2-b64salt": f"$pbkdf2-b64salt-sha256$10$cGVwcGVy${pbkdf2('sha256', 32)}",
}


@pytest.mark.parametrize("scheme", HASHES)
def test_only_the_password_fits(scheme: str) -> None:
    stored = HASHES[scheme]
    assert problem_of(stored) is None and password_matches(stored, PASSWORD)
    for wrong in ("", "old password", PASSWORD + "\0more", "\ud800", "x" * 1000, stored):
        assert not password_matches(stored, wrong)


@pytest.mark.parametrize("scheme", HASHES)
def test_a_hash_without_its_result_is_damaged(scheme: str) -> None:
    stored = HASHES[scheme].rpartition("$")[0] + "$"
    assert "damaged" in str(problem_of(stored)) and not password_matches(stored, PASSWORD)


@pytest.mark.parametrize(("scheme", "cost", "most", "more"), [
    ("argon2", "m=64", "m=262144", "m=262145"), ("argon2", "t=1", "t=16384", "t=16385"),
    ("argon2", "p=2", "p=16", "p=17"), ("yescrypt", "j9T", "jDT", "jET"), ("bcrypt", "$04$", "$14$", "$15$"),
    ("sha256", "=1000", "=1000000", "=1000001"), ("pbkdf2-sha1", "$10$", "$1000000$", "$1000001$")])
def test_each_cost_has_a_bound(scheme: str, cost: str, most: str, more: str) -> None:
    assert problem_of(HASHES[scheme].replace(cost, most)) is None
    assert "too expensive to verify" in str(problem_of(HASHES[scheme].replace(cost, more)))


def test_a_hash_beyond_a_bound_is_not_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hashes, "MAX_CRYPT_ROUNDS", 999)
    assert not password_matches(HASHES["sha256"], PASSWORD)


@pytest.mark.parametrize("stored", ["", "*", "*0", "!" + HASHES["md5"], "abJnggxhB/yWI", "$apr1$a$b", PASSWORD])
def test_nothing_fits_an_unknown_scheme(stored: str) -> None:
    assert "is not one of" in str(problem_of(stored))
    assert not password_matches(stored, PASSWORD) and not password_matches(stored, "")


def test_a_long_password_fits_bcrypt_as_it_did_on_the_old_server() -> None:
    assert password_matches(bcrypt.hashpw(b"x" * 72, bcrypt.gensalt(4)).decode(), "x" * 80)
