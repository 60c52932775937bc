"""Encryption at rest: what is stored of a chunk, and what comes back of it under old, new and lost keys."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.cluster.certificates import seal, unseal
from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, MAX_STORED
from raftmft.errors import RaftmftError
from raftmft.node.keys import vault
from raftmft.store.contentkeys import WITH_GMAC_NONCES, ContentKeys, KeyUnknown

pytestmark = pytest.mark.contract("guarantees")

OLD = b"o" * 32
NEW = b"n" * 32


class Keys(ContentKeys):
    def encrypt(self, content, room=None):
        return bytes(super().encrypt(content, room or memoryview(bytearray(MAX_STORED))))


def keys(*secrets: bytes, encrypts: bool = True) -> Keys:
    made = Keys()
    made.go_by(secrets, encrypts=encrypts)
    return made


@given(st.binary(min_size=1, max_size=5000), st.sampled_from((OLD, OLD + WITH_GMAC_NONCES)))
def test_encryption_round_trips_and_is_deterministic(content: bytes, secret: bytes) -> None:
    stored = keys(secret).encrypt(content)
    assert len(stored) == len(content) + ENCRYPTION_BYTES and (len(content) < 8 or content not in stored)
    assert keys(OLD).decrypt(stored, len(content)) == content  # as a version without GMAC nonces reads it
    assert keys(secret).encrypt(bytearray(content)) == stored  # or equal content would be stored again


def test_the_largest_chunk_may_be_stored() -> None:
    assert len(keys(OLD).encrypt(bytes(CHUNK_SIZE))) == MAX_STORED


def test_a_new_key_encrypts_and_old_ones_still_decrypt() -> None:
    before = keys(OLD).encrypt(b"content")
    both = keys(OLD, NEW)
    after = both.encrypt(b"content")
    assert before != after == keys(NEW).encrypt(b"content")
    assert both.decrypt(before, 7) == both.decrypt(after, 7) == b"content"
    with pytest.raises(KeyUnknown):
        keys(OLD).decrypt(after, 7)


def test_content_stays_readable_when_encryption_is_turned_on_or_off() -> None:
    plain = keys(OLD, encrypts=False).encrypt(b"content")
    assert plain == b"content" == Keys().encrypt(b"content") == keys(OLD, NEW).decrypt(plain, 7)
    assert keys(OLD, encrypts=False).decrypt(keys(OLD).encrypt(b"content"), 7) == b"content"


def test_content_that_looks_like_ciphertext_is_not_decrypted() -> None:
    """Somebody stores a copy of a disk: nothing in it is decrypted."""
    copied = keys(OLD).encrypt(b"content")
    assert keys(OLD).decrypt(copied, len(copied)) == copied


@pytest.mark.parametrize(
    "change",
    [lambda stored: stored[:-1], lambda stored: stored[:-1] + b"\0", lambda stored: stored[:10] + b"\0" + stored[11:]],
)
def test_damaged_ciphertext_is_refused(change) -> None:
    with pytest.raises(RaftmftError, match="manifest is damaged"):
        keys(OLD).decrypt(change(keys(OLD).encrypt(b"content")), 7)


def test_the_nonce_functions_never_change() -> None:
    """Otherwise, new chunks would not be deduplicated against stored ones."""
    assert keys(OLD).encrypt(b"content")[:20].hex() == "db42f798275b6ea1368f6f81bddf823333743005"
    assert keys(OLD + WITH_GMAC_NONCES).encrypt(b"content")[:20].hex() == "db42f798275b6ea1fde037345e43f36fa29b64ba"


def test_a_gmac_nonce_depends_on_the_key_the_length_and_every_part_of_the_content() -> None:
    zeros = bytes(CHUNK_SIZE)
    contents = [zeros, zeros[1:], zeros[16:]]
    contents += [zeros[:at] + b"x" + zeros[at + 1 :] for at in (0, 70_000, CHUNK_SIZE - 1)]
    nonces = {keys(secret + WITH_GMAC_NONCES).encrypt(content)[8:20] for secret in (OLD, NEW) for content in contents}
    assert len(nonces) == 2 * len(contents)


def test_only_keys_that_are_added_to_a_vault_get_gmac_nonces() -> None:
    released = b"k" * 32
    rotated = vault.resealed(NEW, OLD, vault.resealed(OLD, NEW, seal(OLD, vault.VAULT, released)))
    secrets = vault.content_keys(joined := unseal(OLD, vault.VAULT, rotated))
    assert [secret[32:] for secret in secrets] == [b"", WITH_GMAC_NONCES, WITH_GMAC_NONCES]
    assert secrets[:1] == vault.content_keys(released)
    assert [secrets[-1][:32]] == vault.content_keys(joined[-32:]), "a released version has the same newest key"


def test_a_small_chunk_needs_no_encryptor_and_has_the_same_stored_form(monkeypatch: pytest.MonkeyPatch) -> None:
    content = bytes(range(256)) * 16
    with monkeypatch.context() as patched:
        patched.setattr("raftmft.store.contentkeys._SMALL_BYTES", 0)
        by_encryptor = keys(OLD).encrypt(content)
    monkeypatch.setattr("raftmft.store.contentkeys.Cipher", None)
    assert keys(OLD).encrypt(content) == by_encryptor
