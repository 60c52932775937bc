"""The format of keys/ca.crt, which tells a member whom to trust before it has a state or a quorum.

The first certificate is the current CA. Further certificates are those that clients of the admin port need during an
overlap; peer links ignore them. While a member may still have a certificate of a *former* CA, the file also has that CA
and the *cross-certificate* that it issued for its successor's key. They are PEM blocks that other readers ignore, so
that a copy of the file never makes a client trust a CA whose overlap has ended.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

_PLAIN = b" CERTIFICATE-----"
_FORMER = b" RAFTMFT FORMER CA-----"
_CROSS = b" RAFTMFT CROSS CA-----"


def encode(for_clients: Iterable[bytes], former: Iterable[bytes], crosses: Iterable[bytes]) -> bytes:
    """Returns the file's content. Each argument has PEM certificates, newest first."""
    return b"".join(
        [
            *for_clients,
            *(one.replace(_PLAIN, _FORMER) for one in former),
            *(one.replace(_PLAIN, _CROSS) for one in crosses),
        ]
    )


def trusted(content: bytes) -> list[x509.Certificate]:
    """Returns the CAs that may have issued a member's certificate, newest first. Raises ValueError."""
    return [x509.load_pem_x509_certificate(content), *_blocks(content, _FORMER)]


def crosses(content: bytes) -> list[x509.Certificate]:
    """Returns the cross-certificates, newest first. Raises ValueError."""
    return _blocks(content, _CROSS)


def with_successors(authority: x509.Certificate, content: bytes) -> list[x509.Certificate]:
    """Returns a CA and the cross-certificates that lead on from it. `content` need not be authentic."""
    found = [authority]
    for cross in reversed(crosses(content)):
        if is_issued_by(cross, found[-1:]):
            found.append(cross)
    return found


def is_issued_by(certificate: x509.Certificate, authorities: Iterable[x509.Certificate]) -> bool:
    """Returns whether one of the CAs signed the certificate. Validity periods are not checked."""
    for authority in authorities:
        try:
            certificate.verify_directly_issued_by(authority)
        except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
            continue
        return True
    return False


def _blocks(content: bytes, label: bytes) -> list[x509.Certificate]:
    return [
        x509.load_pem_x509_certificate(block.replace(label, _PLAIN))
        for block in re.findall(b"-----BEGIN%b[^-]*-----END%b" % (label, label), content)
    ]
