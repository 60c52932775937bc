"""The TLS versions, ciphers and certificates that HTTPS and FTPS offer.

A handshake begins with the *usual* offer: the main certificate and the modern ciphers. Only a client that can use none
of that gets the *widest* offer, which adds the RSA certificate and, by option, older ciphers. Neither can therefore
change the certificate that another client has pinned, and neither costs anything until a client needs it.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import field

from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.memory_file import memory_file

MODERN_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
COMPAT_CIPHERS = f"{MODERN_CIPHERS}:ECDHE+AES:kRSA+AESGCM:kRSA+AES:!AESCCM"


@immutable
class Offer:
    """Each certificate is a chain with its key in PEM format. `ciphers` are those of TLS 1.2, in OpenSSL's syntax."""

    certificates: tuple[bytes, ...] = field(repr=False)
    ciphers: str = MODERN_CIPHERS


class Offers:
    """`fetch_rsa` returns the RSA certificate, or b"" if there is none, or raises RaftmftError."""

    def __init__(
        self,
        certificate: bytes,
        fetch_rsa: Callable[[], Awaitable[bytes]] | None = None,
        *,
        allows_old_ciphers: bool = False,
    ) -> None:
        self.usual = Offer((certificate,))
        self.widest = Offer((certificate,), COMPAT_CIPHERS if allows_old_ciphers else MODERN_CIPHERS)
        """It lacks the RSA certificate until `widen` has succeeded."""
        self._fetch_rsa = fetch_rsa
        self._fetching = asyncio.Lock()

    async def widen(self) -> Offer:
        """Returns the widest offer. It raises nothing."""
        async with self._fetching:
            if self._fetch_rsa is not None:
                try:
                    rsa = await self._fetch_rsa()
                except RaftmftError:
                    return self.widest
                self._fetch_rsa = None
                if rsa:
                    self.widest = Offer((*self.usual.certificates, rsa), self.widest.ciphers)
        return self.widest


def base_context(offer: Offer) -> ssl.SSLContext:
    """Returns a new context, or raises OSError. It accepts TLS 1.2, which many partners' programs need."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(offer.ciphers)
    context.options |= ssl.OP_NO_RENEGOTIATION
    for certificate in offer.certificates:
        with memory_file(certificate) as path:
            context.load_cert_chain(path)
    return context
