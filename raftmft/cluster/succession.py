"""Endorsements: a member signs its next certificate with its previous key, so that members that were offline accept it.

The replicated member list names the certificates that may open a link. A member that is offline while the others renew
comes back with a list that contains none of their certificates, and only they could update it. Each new certificate is
therefore signed with the previous certificate's key. An *endorsement* is the previous certificate together with its
signature on the successor's fingerprint. A certificate's last few endorsements form its *chain*, which is presented to
members that do not list it.

`objection` follows a chain backward to the first known certificate. If that certificate may open a link, so may its
successor. This grants no additional access:

- A chain must end at a listed certificate whose key made the endorsement. Anyone who can make one could have
  presented that certificate itself, to the same member. Dates play no part in either case.
- A member that knows of a revocation, retirement or removal accepts no chain through that certificate, because the
  newest known certificate decides. A member that does not know yet trusts a stolen host exactly as it would without the
  renewal, and learns of the revocation from the log as usual.
- The CA's signature is not sufficient, because every member can produce one, including a stolen one.
- A chain cannot change the identity. Each signature covers the member and the cluster, and the accepted identity is
  that of the listed certificate.

The chain is stored in the certificate's file, after the certificate, as PEM blocks that other readers ignore. The
certificate and its chain are therefore always replaced together. Older endorsements are in an *archive* beside it, and
are sent only on request. If the archive is lost, only a member that has missed more than MAX_ENDORSEMENTS renewals is
affected, and it can connect through any other member.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable, Sequence
from pathlib import Path

import msgpack
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from raftmft.cluster.certificates import (
    CertificateFiles,
    IssuedCertificate,
    der_of_pem,
    fingerprint,
    fingerprint_of_pem,
    sign,
    write_file,
)
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.peer import MAX_CERTIFICATE, MAX_ENDORSEMENTS, MAX_FULL_CHAIN, MAX_SIGNATURE, Chain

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


def succeed(old: IssuedCertificate, certificate: bytes, cluster_id: str, member: str) -> bytes:
    """Returns the PEM `certificate` followed by its chain.

    The chain consists of the endorsements of `old`, followed by the endorsement that `old` gives to
    `certificate`. Only the last MAX_ENDORSEMENTS are kept.
    """
    old_der = der_of_pem(old.certificate)
    signature = sign(old.key, _statement(cluster_id, member, fingerprint(old_der), fingerprint_of_pem(certificate)))
    chain = [*chain_of(old.certificate), (old_der, signature)]
    return certificate + b"".join(_block(*endorsement) for endorsement in chain[-MAX_ENDORSEMENTS:])


def archive_chain(files: CertificateFiles) -> None:
    """Saves the endorsements that the next renewal would drop from the certificate's file. Raises OSError."""
    chain = full_chain(files)
    if len(chain) >= MAX_ENDORSEMENTS:
        write_file(_archive(files), b"".join(_block(*endorsement) for endorsement in chain), mode=0o644)


def full_chain(files: CertificateFiles) -> Chain:
    """Returns the chain of the member's certificate, preceded by the archived endorsements that lead to it."""
    recent = chain_of(files.certificate.read_bytes())
    try:
        archived = chain_of(_archive(files).read_bytes(), MAX_FULL_CHAIN)
    except OSError:
        return recent
    if not recent or recent[0] not in archived:  # the archive is from an earlier identity of this host
        return recent
    return (archived[: archived.index(recent[0])] + recent)[-MAX_FULL_CHAIN:]


def _archive(files: CertificateFiles) -> Path:
    return files.certificate.with_suffix(".endorsements")


def chain_of(certificate: bytes, limit: int = MAX_ENDORSEMENTS) -> Chain:
    """Returns the chain that follows a PEM certificate, oldest first.

    A chain is optional, so a damaged or overlong one is treated as empty.
    """
    endorsements: list[tuple[bytes, bytes]] = []
    for text in _BLOCK.findall(certificate):
        try:
            der, signature = unpack(base64.b64decode(b"".join(text.split()), validate=True))
            x509.load_der_x509_certificate(der)
        except FrameError, binascii.Error, ValueError, TypeError:
            return ()
        if type(signature) is not bytes or len(der) > MAX_CERTIFICATE or len(signature) > MAX_SIGNATURE:
            return ()
        endorsements.append((der, signature))
    return tuple(endorsements) if len(endorsements) <= limit else ()


def objection(
    cluster_id: str, member: str, certificate: bytes, chain: Chain, standing: Standing, later_ids: Sequence[str] = ()
) -> str:
    """Returns "" if the DER `certificate` can be trusted as that of `member`, and otherwise a one-line reason.

    `later_ids` are further cluster ids under which the member may have renewed it. They must never admit a link.
    """
    if len(chain) > MAX_FULL_CHAIN:
        return f"it comes with more than {MAX_FULL_CHAIN} endorsements"
    successor = fingerprint(certificate)
    seen = set[str]()
    known = standing(successor)
    for der, signature in reversed(chain):
        if known is not None:
            break
        seen.add(successor)
        predecessor = fingerprint(der)
        if predecessor in seen:
            return "its endorsements form a cycle"
        statements = (_statement(one, member, predecessor, successor) for one in (cluster_id, *later_ids))
        if not any(_has_signed(der, statement, signature) for statement in statements):
            return "one of its endorsements is forged, or belongs to another member or cluster"
        successor = predecessor
        known = standing(predecessor)
    if known is None:
        return "no certificate that is listed here endorses it"
    return "" if known else "it or one of its predecessors is retired, revoked, or belongs to another member"


def _has_signed(der: bytes, statement: bytes, signature: bytes) -> bool:
    """Returns whether the certificate's key signed the statement."""
    try:
        key = x509.load_der_x509_certificate(der).public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            return False
        key.verify(signature, statement, ec.ECDSA(hashes.SHA256()))
        return True
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False


def _statement(cluster_id: str, member: str, old: str, new: str) -> bytes:
    return _CONTEXT + bytes(msgpack.packb([cluster_id, member, old, new]))


def _block(der: bytes, signature: bytes) -> bytes:
    text = base64.b64encode(msgpack.packb([der, signature])).decode()
    lines = [text[at : at + _LINE_CHARS] for at in range(0, len(text), _LINE_CHARS)]
    return "\n".join([f"-----BEGIN {_LABEL}-----", *lines, f"-----END {_LABEL}-----", ""]).encode()
