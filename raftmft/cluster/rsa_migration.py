"""Reproduces the RSA certificate of version 0.4.0, until the end of the period in which a cluster leaves that version.

Clients may have pinned it, and 0.4.0 stores its key nowhere: it takes the first primes of a stream that is derived from
the CA's key. Only repeating that search gives the same bytes. New and restored clusters never do so. Delete this module
when upgrades from 0.4.0 are no longer supported.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from functools import lru_cache
from itertools import count

from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric import rsa

from raftmft.cluster.certificates import IssuedCertificate
from raftmft.cluster.https_certificates import Template, derive_key, issue_for, serial_of
from raftmft.core.levels import BASELINE, RELEASE_0_5
from raftmft.core.members.rsa_keys import RSA_MIGRATED_MS
from raftmft.core.settings import ClusterSettings

PRIME_BITS = 1024
EXPONENT = 65537
_CONTEXT = "raftmft 2026-12 rsa key v1"
_SIEVE_LIMIT = 10_000
_FIXED_BITS = (0b11 << (PRIME_BITS - 2)) | 1
"""These bits make a candidate odd, and give the product of two candidates its full length."""
_PAUSE_S = 0.005
"""`pow` holds the interpreter lock for about this long. A pause after each leaves the event loop half of the time."""


def applies(settings: ClusterSettings, template: Template) -> bool:
    """Returns whether the cluster may have run an earlier version during the template's period."""
    if settings.level < RELEASE_0_5:
        return settings.level > BASELINE
    return 1000 * template.begin.timestamp() < settings.get(RSA_MIGRATED_MS, 0)


def issue(template: Template) -> IssuedCertificate:
    """Returns the certificate that 0.4.0 serves. The first call for a period blocks for about a second."""
    seed = derive_key(template.authority.key, f"RSA server {int(template.begin.timestamp())}".encode())
    key = _key_of(seed.private_numbers().private_value.to_bytes(32))
    return issue_for(template, key, serial_of(seed, template.names))


@lru_cache(1)
def _key_of(secret: bytes) -> rsa.RSAPrivateKey:
    """Returns a key of 2048 bits, whose primes OpenSSL has verified."""
    primes = _probable_primes(secret)
    p = next(primes)
    q = next(primes)
    d = pow(EXPONENT, -1, math.lcm(p - 1, q - 1))
    return rsa.RSAPrivateNumbers(
        p=p,
        q=q,
        d=d,
        dmp1=rsa.rsa_crt_dmp1(d, p),
        dmq1=rsa.rsa_crt_dmq1(d, q),
        iqmp=rsa.rsa_crt_iqmp(p, q),
        public_numbers=rsa.RSAPublicNumbers(EXPONENT, p * q),
    ).private_key()


def _probable_primes(secret: bytes) -> Iterator[int]:
    """Yields primes. The candidates are independent, so the duration of the search reveals nothing about the result."""
    stream = blake3(secret, derive_key_context=_CONTEXT)
    size = PRIME_BITS // 8
    small_factors = math.lcm(*range(3, _SIEVE_LIMIT, 2))
    for offset in count(0, size):
        candidate = int.from_bytes(stream.digest(size, seek=offset)) | _FIXED_BITS
        if candidate % EXPONENT != 1 and math.gcd(candidate, small_factors) == 1:
            if pow(2, candidate - 1, candidate) == 1:
                yield candidate
            time.sleep(_PAUSE_S)
