"""Endorsements: a member signs its next certificate with its previous key, so that members that were offline accept it.

The replicated member list names the certificates that may open a link. A member that is offline while the others renew
comes back with a list that contains none of their certificates, and only they could update it. Each new certificate is
therefore signed with the previous certificate's key. An *endorsement* is the previous certificate together with its
signature on the successor's fingerprint. A certificate's last few endorsements form its *chain*, which is presented to
members that do not list it.

`objection` follows a chain backward to the first known certificate. If that certificate may open a link, so may its
successor. This grants no additional access:

- A chain must end at a listed, unexpired certificate whose key made the endorsement. Anyone who can make one could have
  presented that certificate itself, to the same member, until the same date.
- A member that knows of a revocation, retirement or removal accepts no chain through that certificate, because the
  newest known certificate decides. A member that does not know yet trusts a stolen host exactly as it would without the
  renewal, and learns of the revocation from the log as usual.
- The CA's signature is not sufficient, because every member can produce one, including a stolen one.
- A chain cannot change the identity. Each signature covers the member and the cluster, and the accepted identity is
  that of the listed certificate.

The chain is stored in the certificate's file, after the certificate, as PEM blocks that other readers ignore. The
certificate and its chain are therefore always replaced together.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable
from datetime import datetime

import msgpack
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from raftmft.cluster.certificates import Issued, der_of_pem, fingerprint, fingerprint_of_pem, sign
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.peer import MAX_CERTIFICATE, MAX_ENDORSEMENTS, MAX_SIGNATURE, Chain

LONG_AWAY = ("one of its predecessors has expired, so this member was offline for too long: remove the member and join "
             "this host again with a new data directory")
WAS_REMOVED = "its member was removed from this cluster"
"""The only objection that the refused peer acts on: it stops (hello.py)."""
_CONTEXT = b"raftmft certificate succession v1\0"
_LABEL = "RAFTMFT ENDORSEMENT"
_BLOCK = re.compile(f"-----BEGIN {_LABEL}-----\n(.*?)-----END {_LABEL}-----".encode(), re.DOTALL)
_LINE_CHARS = 64

Standing = Callable[[str], bool | None]
"""Looks up a certificate by its fingerprint. Returns True if it may open a link for the member, False if it may not (it
is revoked, retired or another member's), and None if it is unknown.
"""


def succeed(old: Issued, certificate: bytes, cluster_id: str, member: str, now: datetime) -> bytes:
    """Returns the PEM `certificate` followed by its chain.

    The chain consists of the unexpired endorsements of `old`, followed by the endorsement that `old` gives to
    `certificate`. Only the last MAX_ENDORSEMENTS are kept.
    """
    old_der = der_of_pem(old.certificate)
    signature = sign(old.key, _statement(cluster_id, member, fingerprint(old_der), fingerprint_of_pem(certificate)))
    chain = [*chain_of(old.certificate), (old_der, signature)]
    while chain and x509.load_der_x509_certificate(chain[0][0]).not_valid_after_utc < now:
        del chain[0]
    return certificate + b"".join(_block(*link) for link in chain[-MAX_ENDORSEMENTS:])


def chain_of(certificate: bytes) -> Chain:
    """Returns the chain that follows a PEM certificate, oldest first.

    A chain is optional, so a damaged or overlong one is treated as empty.
    """
    links: list[tuple[bytes, bytes]] = []
    for text in _BLOCK.findall(certificate):
        try:
            der, signature = unpack(base64.b64decode(b"".join(text.split()), validate=True))
            x509.load_der_x509_certificate(der)
        except (FrameError, binascii.Error, ValueError, TypeError):
            return ()
        if type(signature) is not bytes or len(der) > MAX_CERTIFICATE or len(signature) > MAX_SIGNATURE:
            return ()
        links.append((der, signature))
    return tuple(links) if len(links) <= MAX_ENDORSEMENTS else ()


def objection(cluster_id: str, member: str, certificate: bytes, chain: Chain, standing: Standing, now: datetime) -> str:
    """Returns "" if the DER `certificate` can be trusted as that of `member`, and otherwise a one-line reason."""
    if len(chain) > MAX_ENDORSEMENTS:
        return f"it comes with more than {MAX_ENDORSEMENTS} endorsements"
    successor, seen = fingerprint(certificate), set[str]()
    known = standing(successor)
    for der, signature in reversed(chain):
        if known is not None:
            break
        seen.add(successor)
        predecessor = fingerprint(der)
        if predecessor in seen:
            return "its endorsements form a cycle"
        until = _signed_until(der, _statement(cluster_id, member, predecessor, successor), signature)
        if until is None:
            return "one of its endorsements is forged, or belongs to another member or cluster"
        if until < now:
            return LONG_AWAY
        successor, known = predecessor, standing(predecessor)
    if known is None:
        return "no certificate that is listed here endorses it"
    return "" if known else "it or one of its predecessors is retired, revoked, or belongs to another member"


def _signed_until(der: bytes, statement: bytes, signature: bytes) -> datetime | None:
    """Returns the certificate's expiry time if its key signed the statement, and otherwise None."""
    try:
        certificate = x509.load_der_x509_certificate(der)
        key = certificate.public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            return None
        key.verify(signature, statement, ec.ECDSA(hashes.SHA256()))
        return certificate.not_valid_after_utc
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return None


def _statement(cluster_id: str, member: str, old: str, new: str) -> bytes:
    return _CONTEXT + bytes(msgpack.packb([cluster_id, member, old, new]))


def _block(der: bytes, signature: bytes) -> bytes:
    text = base64.b64encode(msgpack.packb([der, signature])).decode()
    lines = [text[at:at + _LINE_CHARS] for at in range(0, len(text), _LINE_CHARS)]
    return "\n".join([f"-----BEGIN {_LABEL}-----", *lines, f"-----END {_LABEL}-----", ""]).encode()
