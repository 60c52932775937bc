"""Derives an RSA key from a secret, so that all members compute the same one. OpenSSL generates only random keys.

The primes are the first suitable numbers of a pseudo-random stream. That choice must never change, because members of
different versions would then serve different certificates.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from itertools import count

from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric import rsa

PRIME_BITS, EXPONENT = 1024, 65537
_CONTEXT = "raftmft 2026-12 rsa key v1"
_SIEVE_LIMIT = 10_000
_PAUSE_S = 0.005
"""`pow` holds the interpreter lock for about this long. A pause after each leaves the event loop half of the time."""


def derive_rsa_key(secret: bytes) -> rsa.RSAPrivateKey:
    """Returns a key of 2048 bits, whose primes OpenSSL has verified. It blocks for about a second."""
    primes = _probable_primes(secret)
    p, q = next(primes), next(primes)
    d = pow(EXPONENT, -1, math.lcm(p - 1, q - 1))
    return rsa.RSAPrivateNumbers(p, q, d, rsa.rsa_crt_dmp1(d, p), rsa.rsa_crt_dmq1(d, q), rsa.rsa_crt_iqmp(p, q),
                                 rsa.RSAPublicNumbers(EXPONENT, p * q)).private_key()


def _probable_primes(secret: bytes) -> Iterator[int]:
    """The candidates are independent of each other, so the duration of the search reveals nothing about its result."""
    stream, size = blake3(secret, derive_key_context=_CONTEXT), PRIME_BITS // 8
    small_factors = math.lcm(*range(3, _SIEVE_LIMIT, 2))
    for offset in count(0, size):
        candidate = int.from_bytes(stream.digest(size, seek=offset)) | 3 << PRIME_BITS - 2 | 1
        if candidate % EXPONENT != 1 and math.gcd(candidate, small_factors) == 1:
            if pow(2, candidate - 1, candidate) == 1:
                yield candidate
            time.sleep(_PAUSE_S)
