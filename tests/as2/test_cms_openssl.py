"""Signatures and envelopes are exchanged with `openssl cms` in both directions."""

from __future__ import annotations

import subprocess

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftmft.as2 import ber
from raftmft.as2.algorithms import CIPHERS, DIGESTS
from raftmft.as2.envelopes import Decryptor
from raftmft.as2.errors import As2Error, Modifier
from raftmft.as2.signatures import OpaqueReader, Signature
from tests.support.as2.cms import decode, digests_of, encrypted, key_pair, signed

pytestmark = pytest.mark.slow

CONTENT = bytes(range(256)) * 50 + b"\r\n\n"
PSS = "-keyopt rsa_padding_mode:pss"
OAEP = "-keyopt rsa_padding_mode:oaep"
OLD = "-provider legacy -provider default"
VERIFY = "-verify -content content -nointern -certfile {0} -CAfile {0}"


@pytest.fixture(scope="module")
def cms(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cms")
    (folder / "content").write_bytes(CONTENT)
    for name in ("a", "b", "ec"):
        key = key_pair(name).key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (folder / name).write_bytes(key_pair(name).certificate.public_bytes(Encoding.PEM) + key)

    def run(options: str, data: bytes = CONTENT) -> bytes:
        command = ["openssl", "cms", "-binary", "-inform", "DER", "-outform", "DER", *options.split()]
        return subprocess.run(command, input=data, cwd=folder, stdout=subprocess.PIPE, check=True).stdout

    return run


@pytest.mark.parametrize("digest", DIGESTS)
def test_openssl_verifies_our_signatures(cms, digest):
    signature = signed(CONTENT, key_pair("a"), digest)
    assert cms(VERIFY.format("a"), signature) == CONTENT
    assert cms("-cmsout", signature) == signature, "it is DER"


@pytest.mark.parametrize("oaep", [False, True])
@pytest.mark.parametrize("cipher", CIPHERS)
def test_openssl_decrypts_our_envelopes(cms, cipher, oaep):
    message = encrypted(CONTENT, key_pair("a"), cipher, oaep)
    assert cms("-decrypt -recip a", message) == CONTENT
    assert cms("-cmsout", message) == message, "it is DER"
    assert (b"rsaesOaep" in cms("-cmsout -print", message)) == oaep


@pytest.mark.parametrize(
    "options",
    [
        *(f"a -md {digest}" for digest in DIGESTS),
        "a -noattr",
        "a -keyid",
        "a -nocerts",
        "a -cades",
        "a -signer b",
        "b -signer a",
        f"a {PSS}",
        f"a {PSS} -noattr",
        f"a {PSS} -md sha512 -keyopt rsa_mgf1_md:sha1",
        f"a {PSS} -md sha1",
        "ec",
        "ec -noattr",
        "a -nodetach",
    ],
)
def test_a_signature_of_openssl_is_valid_only_for_its_content(cms, options):
    certificate = key_pair(options.split()[0]).certificate
    signature = Signature(cms(f"-sign -signer {options}"))
    assert signature.verify(digests_of(CONTENT), [certificate], allow_legacy=True).certificate == certificate
    with pytest.raises(As2Error) as raised:
        signature.verify(digests_of(b"other"), [certificate], allow_legacy=True)
    assert raised.value.modifier is Modifier.INTEGRITY_CHECK_FAILED


@pytest.mark.parametrize("options", ["", "-stream", "-stream -keyid"])
def test_an_opaque_signature_becomes_a_detached_one(cms, options):
    message = cms(f"-sign -nodetach -signer a {options}")
    reader = OpaqueReader()
    assert ber.content_kind(message[: ber.KIND_BYTES]) == "signed"
    assert decode(reader, message, 7) == CONTENT
    assert reader.digests == [reader.signature.verify(digests_of(CONTENT), [key_pair("a").certificate]).digest]
    assert cms(VERIFY.format("a"), reader.signature.der) == CONTENT


@pytest.mark.parametrize(
    "options",
    [
        "-aes128",
        "-aes192 -keyid",
        "-aes256 -stream",
        "-aes256 -recip b -recip ec",
        f"-aes256 {OAEP}",
        "-des3 -stream",
        f"-aes256 {OAEP} -keyopt rsa_oaep_md:sha512",
        f"-aes256 {OAEP} -keyopt rsa_oaep_md:sha256 -keyopt rsa_mgf1_md:sha1",
        "-aes-128-gcm",
        "-aes-256-gcm -stream",
    ],
)
def test_envelopes_of_openssl_are_decrypted(cms, options):
    message = cms(f"-encrypt -recip a {options}")
    assert ber.content_kind(message[: ber.KIND_BYTES]) == "enveloped"
    for step in (7, 5000, len(message)):
        assert decode(Decryptor([key_pair("a")], allow_legacy=True), message, step) == CONTENT


@pytest.mark.parametrize("options", ["a -camellia128", f"a -rc2-128 {OLD}", f"a -des {OLD}", "ec -aes256"])
def test_unsupported_encryption_is_explained(cms, options):
    with pytest.raises(As2Error, match="not supported: ask the partner to use aes256-cbc"):
        decode(Decryptor([key_pair("a"), key_pair("ec")], allow_legacy=True), cms(f"-encrypt -recip {options}"))
