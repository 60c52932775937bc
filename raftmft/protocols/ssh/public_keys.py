"""What a client shows to log in by a public key or an OpenSSH certificate: who judges what.

The node says whether a key counts for this user from this address at this time
(core/identity/credentials/key_authorization.py), before a signature is asked for and once more when the login is
committed. Here is checked what takes cryptography: that the client holds the key, and that the authority signed the
certificate. asyncssh's own checks are not used: they take SHA-1, certificates without principals, and the address of a
relay for the client's.
"""

from __future__ import annotations

import base64
from typing import NamedTuple

import asyncssh

from raftmft.core.identity.credentials.key_authorization import MAX_KEY_BYTES
from raftmft.core.identity.credentials.user_certificates import is_certificate, parse_certificate
from raftmft.errors import RaftmftError
from raftmft.protocols.host import Authenticator, Client

UNKNOWN = "no key of this user"


class Proven(NamedTuple):
    """A key or certificate that the client holds, the user's credential number that it was judged under, and whether
    the user needs a one-time code, too.
    """

    user: str
    key: bytes
    credential: int
    needs_code: bool


class KeyVerifier:
    """Of one connection. `refused` is the user and reason that tell most of what was refused, for the audit log."""

    def __init__(self, authenticator: Authenticator, client: Client, signatures: frozenset[bytes]) -> None:
        self._authenticator, self._client, self._signatures = authenticator, client, signatures
        self._offered: tuple[Proven, asyncssh.SSHKey] | None = None
        self._proven: Proven | None = None
        self.refused: tuple[str, str] | None = None

    async def check(self, user: str, key: bytes, signed: bytes, signature: bytes) -> bool:
        """Whether this key lets the user in; and, if something is `signed`, that the client holds it: then it is there
        to be taken. Whatever is wrong with it is the same refusal to the client. RaftmftError: the node cannot tell.
        """
        self._proven = None
        if self._offered is None or self._offered[0][:2] != (user, key):
            self._offered = None
            problem = await self._offer(user, key)
            if problem:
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
        """The key that was proven last, once: another login has to begin anew, with the user's present credential."""
        proven, self._proven, self._offered = self._proven, None, None
        return proven

    async def _offer(self, user: str, key: bytes) -> str:
        """Why it does not count; else "", and it is remembered: a client offers a key, then signs with it."""
        if len(key) > MAX_KEY_BYTES:
            return "a key that is too long"
        try:
            answer = await self._authenticator.check_key(self._client, user, key)
        except RaftmftError:
            self._refuse(user, "no answer")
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
            public.set_touch_required(True)  # of security keys, for each login
        except (ValueError, asyncssh.KeyImportError):
            return "a damaged key"
        self._offered = Proven(user, key, answer.credential, answer.needs_code), public
        return ""

    def _refuse(self, user: str, reason: str) -> None:
        if self.refused is None or self.refused[1] == UNKNOWN:
            self.refused = user, reason


def _public(blob: bytes) -> asyncssh.SSHKey:
    return asyncssh.import_public_key(b"%s %s" % (_name(blob), base64.b64encode(blob)))


def _name(blob: bytes) -> bytes:
    """The string that a key or signature begins with: its type or algorithm."""
    return blob[4 : 4 + int.from_bytes(blob[:4], "big")]
