"""Explains that a client certificate of ours lacks the usage clientAuth, which public CAs are dropping.

Some servers accept such a certificate, so it is still presented. Others refuse it with an alert that has several
meanings, or just close the connection.
"""

from __future__ import annotations

from contextlib import suppress

from raftmft.outbound import tls


def missing_usage(chain: str) -> str:
    """Returns the cause and the next step for a chain in PEM format, or "" if it has the usage or is unreadable."""
    if not chain:
        return ""
    from cryptography import x509  # slow to import

    with suppress(ValueError, x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType):
        for depth, certificate in enumerate(x509.load_pem_x509_certificates(tls.certificates_in(chain).encode())):
            with suppress(x509.ExtensionNotFound):  # without the extension, every usage is allowed
                usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
                if x509.ExtendedKeyUsageOID.CLIENT_AUTH not in usages:
                    return (
                        f"{'a CA of ' * bool(depth)}the client certificate lacks the usage clientAuth, which most "
                        "servers require; get a certificate that has it, or ask the server's operator to accept "
                        "this one"
                    )
    return ""
