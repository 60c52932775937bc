"""Describes the certificates of AS2 identities and partners."""

from __future__ import annotations

from typing import Any, NamedTuple

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from raftmft.as2.certificates import load_certificate
from raftmft.core.as2.profiles import Partner, Profile, active_of
from raftmft.core.audit.formats import iso
from raftmft.text.certificate_lists import fingerprint_of, pem_of
from raftmft.text.display import clipped

MIN_RSA_BITS = 2048
CERTIFICATE = {
    "fingerprint": str,
    "subject": str,
    "issuer": str,
    "serial": str,
    "algorithm": str,
    "valid_from": str,
    "expires": str,
    "usage": str,
    "state": str,
    "active_from": (str, None),
    "pem": str,
}


class Facts(NamedTuple):
    """What a certificate says. `algorithm` is "RSA" or "ECDSA"."""

    subject: str
    issuer: str
    serial: str
    algorithm: str
    bits: int
    begin_ms: int
    end_ms: int


def facts_of(der: bytes) -> Facts:
    """Parses a certificate. Raises ValueError if AS2 cannot use it."""
    one = load_certificate(der)
    try:
        key = one.public_key()
    except UnsupportedAlgorithm, ValueError:
        key = None
    if not isinstance(key, rsa.RSAPublicKey | ec.EllipticCurvePublicKey):
        raise ValueError("the certificate has no valid RSA or ECDSA key; ask for one with an RSA key")
    return Facts(
        clipped(one.subject, 200),
        clipped(one.issuer, 200),
        f"{one.serial_number:X}",
        "RSA" if isinstance(key, rsa.RSAPublicKey) else "ECDSA",
        key.key_size,
        int(one.begin.timestamp()) * 1000,
        int(one.end.timestamp()) * 1000,
    )


def described(profile: Profile, now_ms: int) -> list[dict[str, Any]]:
    """Returns a profile's certificates in the shape CERTIFICATE."""
    active = active_of(profile.certificates, now_ms)
    result = []
    for one in profile.certificates:
        facts = facts_of(one.der)
        is_scheduled = one is not active and (one.active_ms or 0) > now_ms
        active_from = iso(one.active_ms or 0) if is_scheduled else None
        state = "active" if one is active else "scheduled" if is_scheduled else "accepted"
        result.append(
            {
                "fingerprint": fingerprint_of(one.der),
                "subject": facts.subject,
                "issuer": facts.issuer,
                "serial": facts.serial,
                "algorithm": f"{facts.algorithm} {facts.bits}",
                "valid_from": iso(facts.begin_ms),
                "expires": iso(facts.end_ms),
                "usage": one.usage,
                "active_from": active_from,
                "pem": pem_of(one.der),
                "state": "expired" if isinstance(profile, Partner) and not profile.accepts(one, now_ms) else state,
            }
        )
    return result
