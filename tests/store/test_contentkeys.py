"""Encryption at rest: what is stored of a chunk, and what comes back of it under old, new and lost keys."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, MAX_STORED
from raftmft.errors import RaftmftError
from raftmft.store.contentkeys import ContentKeys, KeyUnknown

OLD, NEW = b"o" * 32, b"n" * 32


class Keys(ContentKeys):
    def encrypt(self, content, room=None):
        return bytes(super().encrypt(content, room or memoryview(bytearray(MAX_STORED))))


def keys(*secrets: bytes, encrypts: bool = True) -> Keys:
    made = Keys()
    made.go_by(secrets, encrypts=encrypts)
    return made


@given(st.binary(min_size=1, max_size=5000))
def test_what_is_stored_comes_back(content: bytes) -> None:
    stored = keys(OLD).encrypt(content)
    assert len(stored) == len(content) + ENCRYPTION_BYTES and (len(content) < 8 or content not in stored)
    assert keys(OLD).decrypt(stored, len(content)) == content
    assert keys(OLD).encrypt(bytearray(content)) == stored  # or equal content would be stored again


def test_the_largest_chunk_may_be_stored() -> None:
    assert len(keys(OLD).encrypt(bytes(CHUNK_SIZE))) == MAX_STORED


def test_a_new_key_encrypts_and_old_ones_still_decrypt() -> None:
    before, both = keys(OLD).encrypt(b"content"), keys(OLD, NEW)
    after = both.encrypt(b"content")
    assert before != after == keys(NEW).encrypt(b"content")
    assert both.decrypt(before, 7) == both.decrypt(after, 7) == b"content"
    with pytest.raises(KeyUnknown):
        keys(OLD).decrypt(after, 7)


def test_what_was_stored_plain_is_read_whatever_holds_now() -> None:
    plain = keys(OLD, encrypts=False).encrypt(b"content")
    assert plain == b"content" == Keys().encrypt(b"content") == keys(OLD, NEW).decrypt(plain, 7)
    assert keys(OLD, encrypts=False).decrypt(keys(OLD).encrypt(b"content"), 7) == b"content"


def test_encrypted_bytes_are_content_themselves_when_a_file_says_so() -> None:
    """Somebody stores a copy of a disk: nothing in it is decrypted."""
    copied = keys(OLD).encrypt(b"content")
    assert keys(OLD).decrypt(copied, len(copied)) == copied


@pytest.mark.parametrize("change", [lambda stored: stored[:-1], lambda stored: stored[:-1] + b"\0",
                                    lambda stored: stored[:10] + b"\0" + stored[11:]])
def test_what_is_not_whole_is_not_given_out(change) -> None:
    with pytest.raises(RaftmftError, match="manifest is damaged"):
        keys(OLD).decrypt(change(keys(OLD).encrypt(b"content")), 7)
