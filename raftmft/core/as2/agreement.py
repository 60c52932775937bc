"""Collects what a process needs to exchange messages with one partner."""

from __future__ import annotations

import base64
from collections.abc import Callable
from dataclasses import field

from raftmft.core.as2.profiles import Partner, ProfileCertificate, ProfileStore, active_of
from raftmft.core.audit.formats import iso
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable

Unseal = Callable[[str, bytes], bytes]
"""`Vault.open`."""


@immutable
class Agreement:
    """A partner's settings with the keys of both sides, as plain values. Certificates and PKCS #8 keys are DER."""

    partner: str
    our_id: str
    their_id: str
    our_certificates: tuple[bytes, ...]
    our_keys: tuple[bytes, ...] = field(repr=False)
    """The keys of `our_certificates`. All decrypt, and the first one is active. They are already validated."""
    their_certificates: tuple[bytes, ...]
    """The certificates that verify the partner's signatures."""
    encrypt_to: bytes
    """Empty if the partner has no usable certificate for encryption."""
    expired: tuple[tuple[bytes, str], ...]
    """The partner's certificates that are no longer used, each with a line that explains it."""
    user: str
    directory: str
    mdn_url: str
    mdn_ca: str
    allow_unsigned: bool
    allow_unencrypted: bool
    legacy_algorithms: bool
    max_size: int
    if_exists: str
    requested_mic: bool = False


def sealed_as(certificate: ProfileCertificate) -> str:
    """Returns the name under which the vault seals a certificate's key."""
    return f"as2 key {certificate.fingerprint}"


def key_of(certificate: ProfileCertificate, unseal: Unseal) -> bytes:
    """Returns a private key, or b"" if it is unavailable, such as after `apply` or a restore without it."""
    try:
        return unseal(sealed_as(certificate), base64.b64decode(certificate.sealed_key))
    except RaftmftError:
        return b""


def expiry_notice(partner: Partner, certificate: ProfileCertificate) -> str:
    """Explains that a partner's certificate is no longer used."""
    return (
        f"the partner's certificate {certificate.fingerprint[:16]} expired on {iso(certificate.end_ms)[:10]}; add "
        f"its new one, or run raftmft as2 partner set {partner.name} --allow-expired"
    )


def agreement_of(profiles: ProfileStore, partner: Partner, unseal: Unseal, now_ms: int) -> Agreement:
    """Returns the agreement with a partner at this time. Raises RaftmftError if our active key is unavailable."""
    identity = profiles.identity_of(partner)
    signer = active_of(identity.certificates, now_ms)
    recipient = active_of(partner.certificates, now_ms)
    ordered = sorted(identity.certificates, key=lambda one: one is not signer)
    ours = {one.der: key for one in ordered if (key := key_of(one, unseal))}
    if signer is not None and signer.der not in ours:
        raise RaftmftError(
            f"the private key of the AS2 identity {identity.name} is unavailable; see raftmft as2 identity show"
        )
    return Agreement(
        partner.name,
        identity.as2_id,
        partner.as2_id,
        tuple(ours),
        tuple(ours.values()),
        partner.verifiers(now_ms),
        recipient.der if recipient and partner.accepts(recipient, now_ms) else b"",
        tuple(
            (one.der, expiry_notice(partner, one)) for one in partner.certificates if not partner.accepts(one, now_ms)
        ),
        partner.user,
        partner.directory,
        partner.mdn_url,
        partner.mdn_ca,
        partner.allow_unsigned,
        partner.allow_unencrypted,
        partner.legacy_algorithms,
        partner.max_size,
        partner.if_exists,
        partner.requested_mic,
    )
