"""Builds the TLS context of every connection to an outside service. Links between members have their own (cluster/).

The defaults of `ssl` and urllib3 depend on the Python version, so the settings that decide whether a connection works
are explicit here:

- VERIFY_X509_STRICT is off. It refuses a CA certificate without a key usage, which is what `openssl req -x509` makes.
- VERIFY_X509_PARTIAL_CHAIN is on, so that an intermediate CA can be trusted without its root.
- OP_IGNORE_UNEXPECTED_EOF is on, because many servers close a connection without a close_notify alert.

The chain's signatures and validity periods, the CA flag of each issuer and the host name are always verified.
"""

from __future__ import annotations

import base64
import functools
import os
import re
import ssl

from raftmft.tls_socket import TlsSocket

NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
"""The reasons of an SSLError if the server answers a handshake in another protocol."""
_IGNORE_EOF = getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)  # OpenSSL 3 and later
_LEGACY_CIPHERS = (
    "ECDHE+AESGCM:ECDHE+CHACHA20:DHE+AESGCM:ECDHE+AES:DHE+AES:AESGCM:AES:HIGH:3DES:!aNULL:!eNULL:!PSK:!SRP:@SECLEVEL=0"
)
_CERTIFICATE = re.compile(
    r"^[ \t]*-----BEGIN (?:X509 )?CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END (?:X509 )?CERTIFICATE-----", re.MULTILINE
)
_NO_CERTIFICATE = "no valid PEM certificate was found"


def client_context(
    ca: str | None = None,
    *,
    minimum_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
    require_close_notify: bool = False,
) -> ssl.SSLContext:
    """Returns a new context that trusts only the certificates in the PEM text `ca`, or the system's CAs if it is None.

    Loading the system's CAs blocks for tens of milliseconds. Raises ValueError if `ca` has no valid certificate.
    """
    context = untrusting_context(minimum_version=minimum_version, require_close_notify=require_close_notify)
    if ca is None:
        context.load_default_certs()
    else:
        trust(context, ca)
    return context


def system_context() -> ssl.SSLContext:
    """Returns a context that trusts the system's CAs. It is shared until they change, and must not be modified."""
    paths = ssl.get_default_verify_paths()
    versions = [
        (path, (found := os.stat(path)).st_ino, found.st_ctime_ns) for path in (paths.cafile, paths.capath) if path
    ]
    return _system_context(*versions)


prepare_fork = system_context
"""Loading the CAs costs more than the rest of a poll, so the fork server does it (child/fork_server.py)."""


@functools.lru_cache(1)
def _system_context(*versions: object) -> ssl.SSLContext:
    return client_context()


def untrusting_context(
    *, minimum_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2, require_close_notify: bool = False
) -> ssl.SSLContext:
    """Returns a new context that refuses every server until the caller adds CAs to it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = TlsSocket
    context.verify_mode = ssl.CERT_REQUIRED
    context.check_hostname = True
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.minimum_version = minimum_version
    context.options |= ssl.OP_NO_COMPRESSION | _IGNORE_EOF
    if require_close_notify:
        context.options &= ~_IGNORE_EOF
    return context


def allow_legacy(context: ssl.SSLContext) -> None:
    """Also allows TLS 1.0 and 1.1, old ciphers, small DH groups, and servers without secure renegotiation (RFC 5746).

    OpenSSL 3 has these versions only at security level 0, which also accepts small keys and SHA-1 or MD5 signatures in
    certificates. Current versions and ciphers are still preferred. SSL 3, RC4 and anonymous ciphers remain refused.
    """
    context.minimum_version = ssl.TLSVersion.MINIMUM_SUPPORTED
    context.options |= ssl.OP_NO_SSLv3 | ssl.OP_LEGACY_SERVER_CONNECT
    context.set_ciphers(_LEGACY_CIPHERS)


def trust(context: ssl.SSLContext, ca: str) -> None:
    """Adds the certificates in a PEM text to the context's CAs. Raises ValueError if it has no valid certificate."""
    try:
        context.load_verify_locations(cadata=certificates_in(ca))
    except ssl.SSLError:
        raise ValueError(_NO_CERTIFICATE) from None


def certificates_in(text: str) -> str:
    """Returns the certificates in a text as plain PEM. Raises ValueError if there is none.

    Comments, byte-order marks, indentation and the kind of line ending are ignored, also where several files were
    concatenated. A certificate that is commented out is not returned.
    """
    # Files from Windows may have byte order marks and CRLF, and concatenated files may lack a line break.
    text = text.replace("\ufeff", "").replace("\r", "\n").replace("----------BEGIN", "-----\n-----BEGIN")
    try:
        found = [base64.b64decode("".join(body.split())) for body in _CERTIFICATE.findall(text)]
    except ValueError:
        raise ValueError(_NO_CERTIFICATE) from None
    if not found:
        raise ValueError(_NO_CERTIFICATE)
    return "".join(map(ssl.DER_cert_to_PEM_cert, found))
