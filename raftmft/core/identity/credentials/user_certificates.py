"""Parses OpenSSH user certificates (PROTOCOL.certkeys), and checks everything about them except the signature.

The rules are those of sshd's TrustedUserCAKeys. A certificate must be a user certificate, use a strong signature
algorithm, and list the user among its principals; one without principals is always refused. It must be within its
validity period, allow the client's address, and have no unknown critical option.

The worker verifies the signature, and key_authorization.py checks that the cluster trusts the authority.
"""

from __future__ import annotations

import struct

from raftmft.core.identity.credentials.bans import Address, covers, parse_network
from raftmft.core.identity.credentials.key_restrictions import MAX_SOURCES, SFTP_ONLY
from raftmft.core.identity.credentials.public_keys import KEY_TYPES, blob_problem
from raftmft.core.names import text_of
from raftmft.immutable import immutable
from raftmft.text.display import clipped

USER = 1
SUFFIX = b"-cert-v01@openssh.com"
AUTHORITY_SIGNATURES = frozenset(
    {
        b"ssh-ed25519",
        b"sk-ssh-ed25519@openssh.com",
        b"ecdsa-sha2-nistp256",
        b"ecdsa-sha2-nistp384",
        b"ecdsa-sha2-nistp521",
        b"sk-ecdsa-sha2-nistp256@openssh.com",
        b"rsa-sha2-256",
        b"rsa-sha2-512",
    }
)
"""The accepted signature algorithms. Like sshd's CASignatureAlgorithms, they exclude SHA-1."""


@immutable
class UserCertificate:
    """A parsed certificate.

    `key` and `authority` are blobs of plain public keys. `signature` covers `signed`, which is the blob up to the
    signature, and uses `algorithm`. Times are in seconds. `options` contains the critical options.
    """

    key: bytes
    serial: int
    kind: int
    key_id: bytes
    principals: tuple[bytes, ...]
    after_s: int
    before_s: int
    options: tuple[tuple[bytes, bytes], ...]
    authority: bytes
    signed: bytes
    signature: bytes
    algorithm: bytes


def is_certificate(blob: bytes) -> bool:
    """Returns whether the blob is a certificate rather than a plain key."""
    return blob[4 : 4 + int.from_bytes(blob[:4], "big")].endswith(SUFFIX)


def parse_certificate(blob: bytes) -> UserCertificate:
    """Parses a certificate. Raises ValueError if it is malformed, or if its key is weak or of an unsupported type."""
    fields = _Fields(blob)
    name = fields.text()
    kind = name.removesuffix(SUFFIX) + (b"@openssh.com" if name.startswith(b"sk-") else b"")
    count = KEY_TYPES.get(kind.decode("ascii", "replace"))
    if count is None or not name.endswith(SUFFIX):
        raise ValueError("a certificate of an unknown type")
    fields.text()  # the nonce
    key = b"".join(map(_packed, (kind, *(fields.text() for _ in range(count - 1)))))
    if blob_problem(kind.decode(), key) is not None:
        raise ValueError("a certificate of a weak or damaged key")
    serial = fields.number(8)
    role = fields.number(4)
    key_id = fields.text()
    principals = tuple(_Fields(fields.text()).all())
    after_s = fields.number(8)
    before_s = fields.number(8)
    options = _Fields(fields.text()).all()
    fields.text(), fields.text()  # the extensions, which have no effect here, and the reserved field
    authority = fields.text()
    signed = blob[: fields.at]
    signature = fields.text()
    if fields.at != len(blob) or len(options) % 2:
        raise ValueError("a damaged certificate")
    return UserCertificate(
        key,
        serial,
        role,
        key_id,
        principals,
        after_s,
        before_s,
        tuple(zip(options[::2], options[1::2], strict=True)),
        authority,
        signed,
        signature,
        _Fields(signature).text(),
    )


def problem_of(certificate: UserCertificate, user: str, address: Address | None) -> str | None:
    """Returns why the certificate is not valid for this user and address, or None. Does not check the time."""
    if certificate.kind != USER:
        return "a certificate that is not of a user"
    if certificate.algorithm not in AUTHORITY_SIGNATURES:
        return "a certificate with a weak signature"
    if not certificate.principals:
        return "a certificate without principals"
    if user.encode() not in certificate.principals:
        return "a certificate for other principals"
    if len(dict(certificate.options)) < len(certificate.options):
        return "a certificate with an option twice"
    for name, data in certificate.options:
        if name == b"source-address":
            if not _comes_from(data, address):
                return "a certificate for other addresses"
        elif name != b"force-command" or data != _packed(SFTP_ONLY.encode()):
            return f"a certificate with the option {clipped(text_of(name), 30)}"
    return None


def time_problem_of(certificate: UserCertificate, now_ms: int) -> str | None:
    """Returns why the certificate is not valid at this time, or None."""
    if now_ms // 1000 < certificate.after_s:
        return "a certificate that is not valid yet"
    return "an expired certificate" if now_ms // 1000 >= certificate.before_s else None


def _comes_from(data: bytes, address: Address | None) -> bool:
    """Checks a source-address option. As in OpenSSH's addr_match_cidr_list, one invalid network denies all."""
    try:
        (networks,) = _Fields(data).all()
        parsed = [parse_network(text) for text in networks.decode("ascii").split(",", MAX_SOURCES)]
    except ValueError:
        return False
    return any(covers(network, address) for network in parsed)


def _packed(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


class _Fields:
    """Reads the SSH wire format (RFC 4251, section 5). Raises ValueError if the data is truncated."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.at = 0

    def number(self, size: int) -> int:
        """Reads an unsigned integer of `size` bytes."""
        return int.from_bytes(self._take(size), "big")

    def text(self) -> bytes:
        """Reads a string."""
        return self._take(self.number(4))

    def all(self) -> list[bytes]:
        """Reads all remaining strings."""
        found = []
        while self.at < len(self._data):
            found.append(self.text())
        return found

    def _take(self, size: int) -> bytes:
        if size > len(self._data) - self.at:
            raise ValueError("a damaged certificate")
        self.at += size
        return self._data[self.at - size : self.at]
