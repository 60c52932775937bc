"""The TLS context of a control connection and its data connections.

Each control connection has a context of its own, and so its own session cache and ticket keys. A data connection that
resumes a session has therefore proved that it belongs to this login. Creating one costs about as much as a handshake.
"""

from __future__ import annotations

import ssl

from raftmft.protocols.tls_contexts import base_context


def server_context(certificate: bytes, client_cas: bytes = b"") -> ssl.SSLContext:
    """Returns a new context for a chain and key in PEM format. Raises OSError.

    With `client_cas`, which are concatenated DER certificates, it asks clients for a certificate. The handshake fails
    if a client presents one that none of them has issued.
    """
    context = base_context(certificate)
    if client_cas:
        context.load_verify_locations(cadata=client_cas)
        context.verify_mode = ssl.CERT_OPTIONAL
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # so that an issuing CA can be trusted without its root
    return context
