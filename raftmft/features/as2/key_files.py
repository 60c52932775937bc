"""Reads certificates and private keys from files, and generates them. Bad input raises ValueError.

A request carries a file as PEM text or in base64. Loading a private key holds the GIL for up to seconds, which would
stall Raft even from a thread, so this module is also the child process that handles private keys.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, pkcs7, pkcs12

from raftmft.child.link import Link
from raftmft.core.as2.profiles import BOTH, ENCRYPTION, SIGNING
from raftmft.node.keys.as2_certificates import MIN_RSA_BITS, facts_of
from raftmft.text.encodings import unquoted

DEFAULT_BITS = 3072
DEFAULT_DAYS = 730
_BLOCK = re.compile(r"-----BEGIN[^-]{1,40}-----([^-]*)-----END")
_KEY = re.compile(r"(?s)-----BEGIN ([A-Z ]{0,20}PRIVATE KEY)-----.*?-----END \1-----")
_UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion)
_LOADERS: tuple[Callable[[bytes], list[x509.Certificate]], ...] = (
    lambda der: [x509.load_der_x509_certificate(der)],
    pkcs7.load_der_pkcs7_certificates,
)


def leaf_certificates(file: str, *, is_ours: bool = False) -> list[tuple[bytes, str]]:
    """Returns the certificates in a file without their CAs, each with the usage that it declares."""
    if not (found := _certificates(file)):
        raise ValueError("the file contains no certificate in PEM, DER or PKCS #7 format; give the public certificate")
    issuers = {one.issuer for one in found if one.issuer != one.subject}
    own = [one for one in found if not _is_ca(one) and one.subject not in issuers]
    if is_ours and len(found) == 1:
        own = found
    if not own and not issuers:  # `openssl req -x509` marks an ordinary self-signed certificate as a CA
        own = [one for one in found if (usage := _extension(one, x509.KeyUsage)) is None or usage.key_encipherment]
    if not own:
        raise ValueError("the file contains only certificates of CAs; give the partner's own certificate")
    return [(one.public_bytes(Encoding.DER), _usage(one)) for one in own]


def imported(certificate: str, key: str, passphrase: str) -> tuple[bytes, rsa.RSAPrivateKey]:
    """Returns the private key in one of two files, and the newest certificate in them that belongs to it."""
    private, bundled = _private_key(key or certificate, passphrase)
    if not isinstance(private, rsa.RSAPrivateKey) or private.key_size < MIN_RSA_BITS:
        raise ValueError(f"an identity needs an RSA key of at least {MIN_RSA_BITS} bits; import or generate one")
    candidates = _certificates(certificate) or bundled or _certificates(key)
    for one in sorted(candidates, key=lambda one: one.not_valid_after_utc, reverse=True):
        with suppress(*_UNREADABLE):
            if one.public_key() == private.public_key():
                return one.public_bytes(Encoding.DER), private
    raise ValueError("no certificate belongs to this private key; give the one that was issued for it")


def generated(as2_id: str, bits: int, days: int) -> tuple[bytes, rsa.RSAPrivateKey]:
    """Returns a new self-signed certificate and its key. It is backdated for partners whose clocks are behind."""
    key = rsa.generate_private_key(65537, bits)
    now = datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, as2_id[:64])])
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=True,
        key_encipherment=True,
        data_encipherment=True,
        key_agreement=False,
        key_cert_sign=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(usage, critical=True)
        .add_extension(x509.BasicConstraints(False, None), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.DER), key


def main(link: Link) -> None:
    """Answers one request with a certificate, its key in PKCS #8, and an error."""
    as2_id, given = link.receive()
    try:
        if "certificate" in given or "key" in given:
            der, key = imported(given.get("certificate", ""), given.get("key", ""), given.get("passphrase", ""))
        else:
            der, key = generated(as2_id, given.get("bits", DEFAULT_BITS), given.get("days", DEFAULT_DAYS))
    except ValueError as error:
        link.send(b"", b"", str(error))
        return
    link.send(der, key.private_bytes(Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()), "")


def _decoded(text: str) -> bytes:
    with suppress(ValueError):
        return base64.b64decode("".join(text.split()), validate=True)
    return b""


def _text(file: str) -> str:
    """Returns a file as text, without indentation, quoting and comments."""
    data = _decoded(file) or file.encode(errors="ignore")
    text = data.replace(b"\0", b"").decode("ascii", "ignore")  # PowerShell's >> appends UTF-16 to an ASCII file
    lines = (line.strip() for line in unquoted(text).splitlines())
    return "\n".join(line for line in lines if not line.startswith("#"))


def _certificates(file: str) -> list[x509.Certificate]:
    text = _text(file)
    found = []
    for der in map(_decoded, [file, text, *_BLOCK.findall(text)]):
        for load in _LOADERS:
            with suppress(*_UNREADABLE):
                found += load(der)
    return list(dict.fromkeys(found))


def _private_key(file: str, passphrase: str) -> tuple[object, list[x509.Certificate]]:
    pem = _KEY.search(_text(file))
    for password in dict.fromkeys((passphrase.encode() or None, None)):
        with suppress(*_UNREADABLE):
            return (
                serialization.load_pem_private_key(pem[0].encode(), password)
                if pem
                else serialization.load_der_private_key(_decoded(file), password)
            ), []
        with suppress(*_UNREADABLE):
            key, certificate, others = pkcs12.load_key_and_certificates(_decoded(file), password)
            return key, [certificate, *others] if certificate else others
    if not pem and _certificates(file):
        raise ValueError("the file has a certificate but no private key; also give the key (--key-file)")
    advice = "check its passphrase" if passphrase else "if it is encrypted, give its passphrase (--passphrase-file)"
    raise ValueError(f"the private key cannot be read as PEM, DER or PKCS #12; {advice}")


def _extension(certificate: x509.Certificate, kind: type[x509.ExtensionType]) -> Any:
    with suppress(ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return certificate.extensions.get_extension_for_class(kind).value
    return None


def _is_ca(certificate: x509.Certificate) -> bool:
    return bool((constraints := _extension(certificate, x509.BasicConstraints)) and constraints.ca)


def _usage(certificate: x509.Certificate) -> str:
    usage = _extension(certificate, x509.KeyUsage)
    encrypts = usage is None or usage.key_encipherment or usage.data_encipherment
    if facts_of(certificate.public_bytes(Encoding.DER)).algorithm != "RSA" or not encrypts:
        return SIGNING
    return BOTH if usage is None or usage.digital_signature or usage.content_commitment else ENCRYPTION
