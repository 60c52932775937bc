"""The digests and ciphers of AS2 messages, by name and by object identifier, and our key pairs."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from functools import lru_cache
from typing import Protocol, Self

from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.ciphers import BlockCipherAlgorithm
from cryptography.hazmat.primitives.ciphers.algorithms import AES

from raftmft.as2.ber import Buffer as Buffer
from raftmft.as2.certificates import X509Certificate, load_certificate
from raftmft.as2.errors import As2Error, Modifier
from raftmft.immutable import immutable

PKCS1 = "1.2.840.113549.1.1"
RSA = f"{PKCS1}.1"
RSA_OAEP = f"{PKCS1}.7"
RSA_PSS = f"{PKCS1}.10"
MAX_CACHED_KEYS = 64


@immutable
class KeyPair:
    """One of our certificates and its private key."""

    certificate: X509Certificate
    key: PrivateKeyTypes

    @classmethod
    @lru_cache(MAX_CACHED_KEYS)
    def load(cls, certificate: bytes, key: bytes) -> KeyPair:
        """Parses a stored pair in DER. This omits the slow check of an RSA key, which its import must do."""
        private = serialization.load_der_private_key(key, None, unsafe_skip_rsa_key_validation=True)
        return cls(load_certificate(certificate), private)


class Hash(Protocol):
    """A running hash of hashlib."""

    def update(self, data: Buffer, /) -> None:
        """Adds data."""

    def digest(self) -> bytes:
        """Returns the digest of the data so far."""

    def copy(self) -> Self:
        """Returns an independent hash in the same state."""


@immutable
class Digest:
    """A hash function, with the identifiers of itself and of the RSA signatures that use it."""

    name: str
    micalg: str
    algorithm: Callable[[], hashes.HashAlgorithm]
    oid: str
    rsa_oid: str
    legacy: bool = False

    def new(self, data: Buffer = b"") -> Hash:
        """Starts a hash."""
        return hashlib.new(self.name, data)


@immutable
class Cipher:
    """A content encryption algorithm, in CBC mode unless `gcm` is set."""

    name: str
    algorithm: Callable[[bytes], BlockCipherAlgorithm]
    oid: str
    key_bytes: int
    block_bytes: int = 16
    gcm: bool = False
    legacy: bool = False


DIGESTS = {
    digest.name: digest
    for digest in (
        Digest("sha256", "sha-256", hashes.SHA256, "2.16.840.1.101.3.4.2.1", f"{PKCS1}.11"),
        Digest("sha384", "sha-384", hashes.SHA384, "2.16.840.1.101.3.4.2.2", f"{PKCS1}.12"),
        Digest("sha512", "sha-512", hashes.SHA512, "2.16.840.1.101.3.4.2.3", f"{PKCS1}.13"),
        Digest("sha224", "sha-224", hashes.SHA224, "2.16.840.1.101.3.4.2.4", f"{PKCS1}.14"),
        Digest("sha1", "sha1", hashes.SHA1, "1.3.14.3.2.26", f"{PKCS1}.5", legacy=True),
        Digest("md5", "md5", hashes.MD5, "1.2.840.113549.2.5", f"{PKCS1}.4", legacy=True),
    )
}
DIGESTS_BY_OID = {oid: digest for digest in DIGESTS.values() for oid in (digest.oid, digest.rsa_oid)}
"""Like OpenSSL, this accepts a signature algorithm in the place of its digest."""

CIPHERS = {
    cipher.name: cipher
    for cipher in (
        Cipher("aes256-cbc", AES, "2.16.840.1.101.3.4.1.42", 32),
        Cipher("aes192-cbc", AES, "2.16.840.1.101.3.4.1.22", 24),
        Cipher("aes128-cbc", AES, "2.16.840.1.101.3.4.1.2", 16),
        Cipher("aes256-gcm", AES, "2.16.840.1.101.3.4.1.46", 32, gcm=True),
        Cipher("aes192-gcm", AES, "2.16.840.1.101.3.4.1.26", 24, gcm=True),
        Cipher("aes128-gcm", AES, "2.16.840.1.101.3.4.1.6", 16, gcm=True),
        Cipher("3des-cbc", TripleDES, "1.2.840.113549.3.7", 24, block_bytes=8, legacy=True),
    )
}
CIPHERS_BY_OID = {cipher.oid: cipher for cipher in CIPHERS.values()}


def find_digest(name: str) -> Digest | None:
    """Returns the digest that a header names in any usual spelling, such as SHA-256, sha2_256 or rsa-sha1."""
    plain = re.sub(r"[-_\s]", "", re.sub(r"sha-?2[-_]", "sha", name.lower()))
    return DIGESTS.get(plain.removeprefix("rsa"))


def check_allowed(algorithm: Digest | Cipher, allow_legacy: bool) -> None:
    """Refuses a legacy algorithm unless the partner may use it."""
    if algorithm.legacy and not allow_legacy:
        better = "sha256" if isinstance(algorithm, Digest) else "aes256-cbc"
        raise As2Error(
            f"the partner uses the legacy algorithm {algorithm.name}: ask for {better}, or set "
            "--legacy-algorithms for this partner",
            Modifier.INSUFFICIENT_SECURITY,
        )
