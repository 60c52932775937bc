"""The TLS versions and ciphers that HTTPS and FTPS accept."""

from __future__ import annotations

import ssl

from raftmft.memory_file import memory_file

TLS_1_2_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"


def base_context(certificate: bytes) -> ssl.SSLContext:
    """Returns a context for a chain and key in PEM format. It accepts TLS 1.2, which many partners' programs need."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(TLS_1_2_CIPHERS)
    context.options |= ssl.OP_NO_RENEGOTIATION
    with memory_file(certificate) as path:
        context.load_cert_chain(path)
    return context
