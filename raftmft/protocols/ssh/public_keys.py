"""Verifies the public keys and OpenSSH certificates with which clients log in.

The node decides whether a key is authorized for this user, address and time
(core/identity/credentials/key_authorization.py). It does so before a signature is requested, and again when the login
is committed. This module does the cryptographic checks: that the client has the private key, and that the authority
signed the certificate. asyncssh's own checks are not used, because they mistake the address of a relay for that of the
client.
"""

from __future__ import annotations

import base64
import hashlib
from typing import NamedTuple

import asyncssh

from raftmft.core.identity.credentials.key_authorization import MAX_KEY_BYTES, UNKNOWN_KEY
from raftmft.core.identity.credentials.user_certificates import is_certificate, parse_certificate
from raftmft.core.identity.refusals import NO_ANSWER
from raftmft.errors import RaftmftError
from raftmft.protocols.host import AcceptedClient, Authenticator


class Proven(NamedTuple):
    """A key or certificate that the client has proven to own.

    `credential` is the user's credential number at the time of the check. `needs_code` is whether the user also needs a
    one-time code.
    """

    user: str
    key: bytes
    credential: int
    needs_code: bool


class KeyVerifier:
    """Checks the keys of one connection. `refused` has the user and reason of the most informative refusal, for the
    audit log.
    """

    def __init__(self, authenticator: Authenticator, client: AcceptedClient, signatures: frozenset[bytes]) -> None:
        self._authenticator = authenticator
        self._client = client
        self._signatures = signatures
        self._offered: tuple[Proven, asyncssh.SSHKey] | None = None
        self._proven: Proven | None = None
        self.refused: tuple[str, str] | None = None
        self.offers = hashlib.sha256()
        """Covers the refused names and keys, so that a client that returns with the same ones counts once."""

    async def check(self, user: str, key: bytes, signed: bytes, signature: bytes) -> bool:
        """Returns whether the key is authorized for the user and, if `signed` is not empty, the signature is valid.

        After a valid signature, `take` returns the key. The client sees the same refusal for every cause. Raises
        RaftmftError if the node cannot decide.
        """
        self._proven = None
        if self._offered is None or self._offered[0][:2] != (user, key):
            self._offered = None
            problem = await self._offer(user, key)
            if problem:
                self.offers.update(ascii((user, key)).encode())
                self._refuse(user, problem)
        if self._offered is None:
            return False
        offered, public = self._offered
        if signed:
            if _name(signature) not in self._signatures or not public.verify(signed, signature):
                self._refuse(user, "a wrong or weak signature")
                return False
            self._proven = offered
        return True

    def take(self) -> Proven | None:
        """Returns the last proven key and forgets it, so that another login is checked against current credentials."""
        proven = self._proven
        self._proven = None
        self._offered = None
        return proven

    async def _offer(self, user: str, key: bytes) -> str:
        """Returns why the key is not accepted, or "". An accepted key is remembered for the signature that follows."""
        if len(key) > MAX_KEY_BYTES:
            return "a key that is too long"
        try:
            answer = await self._authenticator.check_key(self._client, user, key)
        except RaftmftError:
            self._refuse(user, NO_ANSWER)
            raise
        if answer.problem:
            return answer.problem
        try:
            plain = key
            if is_certificate(key):
                certificate = parse_certificate(key)
                if _name(certificate.signature) not in self._signatures:
                    return "a certificate that is signed by an algorithm which is not allowed"
                if not _public(certificate.authority).verify(certificate.signed, certificate.signature):
                    return "a forged certificate"
                plain = certificate.key
            public = _public(plain)
            public.set_touch_required(True)  # a security key must be touched for each login
        except ValueError, asyncssh.KeyImportError:
            return "a damaged key"
        self._offered = Proven(user, key, answer.credential, answer.needs_code), public
        return ""

    def _refuse(self, user: str, reason: str) -> None:
        if self.refused is None or self.refused[1] == UNKNOWN_KEY:
            self.refused = user, reason


def _public(blob: bytes) -> asyncssh.SSHKey:
    return asyncssh.import_public_key(b"%s %s" % (_name(blob), base64.b64encode(blob)))


def _name(blob: bytes) -> bytes:
    """Returns the first string of a key or signature, which is its type or algorithm."""
    return blob[4 : 4 + int.from_bytes(blob[:4], "big")]
