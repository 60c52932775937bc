"""Reads the certificates and keys that a site provides for the admin port and the HTTPS port."""

from __future__ import annotations

import ipaddress
import ssl
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization as pem

from raftmft.cluster.certificates import IssuedCertificate
from raftmft.errors import ConfigError
from raftmft.memory_file import memory_file
from raftmft.text.encodings import text_of_bytes

MAX_FILE_BYTES = 1 << 20
UNUSABLE = (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion, x509.ExtensionNotFound)
"""What cryptography raises for a damaged certificate."""


def read_pair(folder: Path, certificate: str, key: str) -> IssuedCertificate:
    """Reads two files, relative to `folder`. If `key` is "", the first file contains both. Raises ConfigError."""
    return IssuedCertificate(read_file(folder / certificate), read_file(folder / (key or certificate)))


def read_file(path: Path) -> bytes:
    """Returns at most MAX_FILE_BYTES of a file. Raises ConfigError."""
    try:
        with open(path, "rb") as file:
            return file.read(MAX_FILE_BYTES)
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from None


def as_pem(files: IssuedCertificate) -> bytes:
    """Converts DER, or PEM in any order and encoding, into the PEM that OpenSSL expects. Raises ConfigError."""

    def is_der(data: bytes) -> bool:
        return data.startswith(b"\x30") and b"-----" not in data

    def text(data: bytes) -> bytes:
        return text_of_bytes(data).encode()

    try:
        chain = (
            [x509.load_der_x509_certificate(files.certificate)]
            if is_der(files.certificate)
            else x509.load_pem_x509_certificates(text(files.certificate))
        )
        key = (
            pem.load_der_private_key(files.key, None)
            if is_der(files.key)
            else pem.load_pem_private_key(text(files.key), None)
        )
        chain.sort(key=lambda one: one.public_key() != key.public_key())
    except TypeError:
        raise ConfigError("the key has a passphrase; remove it with openssl pkey -in FILE") from None
    except UNUSABLE:
        raise ConfigError("the files do not contain a certificate and key in PEM or DER format") from None
    if chain[0].public_key() != key.public_key():
        raise ConfigError("the key does not match the certificate")
    return b"".join(one.public_bytes(pem.Encoding.PEM) for one in chain) + key.private_bytes(
        pem.Encoding.PEM, pem.PrivateFormat.PKCS8, pem.NoEncryption()
    )


def server_context(chain_and_key: bytes) -> ssl.SSLContext:
    """Returns a server's TLS context for the result of `as_pem`. Raises ConfigError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        with memory_file(chain_and_key) as path:
            context.load_cert_chain(path)
    except OSError as error:
        raise ConfigError(f"OpenSSL rejects the certificate or key ({error.strerror})") from None
    return context


def alternative_names(hosts: Iterable[str]) -> list[x509.GeneralName]:
    """Returns host names and addresses as the names of a certificate, except those that no client could verify."""
    names: list[x509.GeneralName] = []
    for host in dict.fromkeys(hosts):
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            with suppress(UnicodeError):
                names.append(x509.DNSName(host.rstrip(".").encode("idna").decode()))
        else:
            if not address.is_unspecified and not address.is_link_local:
                names.append(x509.IPAddress(address))
    return names
