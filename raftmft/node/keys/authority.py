"""This node's view of the cluster's certificate authorities (CAs): which one issues what, and with which key."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from cryptography import x509

from raftmft.cluster import authority_file
from raftmft.cluster.certificates import IssuedCertificate, certificate_pem, expires_at, load_key
from raftmft.cluster.keyring import KeyMissing
from raftmft.core.members.authorities import AuthorityRow
from raftmft.node.runtime.state import ReplicatedState

_KEY = re.compile(rb"-----BEGIN PRIVATE KEY-----[^-]*-----END PRIVATE KEY-----\n")


class Authority:
    """`file` is keys/ca.crt. `unsealed()` returns the concatenated PEM keys of the CAs, or raises RaftmftError.

    Every method that returns a key raises RaftmftError while this node lacks the cluster key or is catching up.
    """

    def __init__(
        self, state: ReplicatedState, file: Path, unsealed: Callable[[], bytes], clock_ms: Callable[[], int]
    ) -> None:
        self._state = state
        self._unsealed = unsealed
        self._clock_ms = clock_ms
        self._first = AuthorityRow(certificate_pem(x509.load_pem_x509_certificate(file.read_bytes())).decode())

    def rows(self) -> list[AuthorityRow]:
        """Returns the CAs, newest first. The first is the current one."""
        return self._state.machine.authorities.rows() or [self._first]

    def bundle(self) -> list[AuthorityRow]:
        """Returns the CAs that clients should trust, newest first. The last issues the certificates that they see."""
        found = list[AuthorityRow]()
        from_ms = self._clock_ms()
        for row in reversed(self.rows()):
            if row.until_ms > from_ms:
                found.insert(0, row)
                from_ms = row.until_ms
        return found

    def switch_ms(self) -> int:
        """Returns when the certificates that clients see change to the next CA, or 0 if there is no overlap."""
        bundle = self.bundle()
        return bundle[-1].until_ms if len(bundle) > 1 else 0

    def end_ms(self) -> int:
        """Returns when the current CA expires."""
        return int(expires_at(self.rows()[0].certificate.encode()).timestamp() * 1000)

    def file_content(self) -> bytes:
        """Returns what keys/ca.crt should contain according to the local state."""
        trusted = [row for row in self.rows() if row.is_trusted]
        return authority_file.encode(
            (row.certificate.encode() for row in self.bundle()),
            (row.certificate.encode() for row in trusted[1:]),
            (row.cross.encode() for row in trusted[:-1]),
        )

    def keys(self) -> list[bytes]:
        """Returns the private keys, in the order of `rows`."""
        keys = _KEY.findall(self._unsealed())
        rows = self.rows()
        current = x509.load_pem_x509_certificate(rows[0].certificate.encode())
        if len(keys) != len(rows) or load_key(keys[0]).public_key() != current.public_key():
            raise KeyMissing("this node has not caught up with a rotation of the cluster's CA yet; try again")
        return keys

    def for_members(self) -> IssuedCertificate:
        """Returns the CA that issues members' certificates. Its `certificate` is the whole `file_content`."""
        return IssuedCertificate(self.file_content(), self.keys()[0])

    def for_clients(self) -> list[IssuedCertificate]:
        """Returns `bundle` with the private keys."""
        keys = dict(zip(self.rows(), self.keys(), strict=True))
        return [IssuedCertificate(row.certificate.encode(), keys[row]) for row in self.bundle()]

    def for_ports(self) -> IssuedCertificate:
        """Returns the CA from which the certificates of the admin, HTTPS and FTPS ports come at present."""
        return self.for_clients()[-1]
