"""Reads certificates and private keys from files, and generates them. Bad input raises ValueError.

A request carries a file as PEM text or in base64. Loading a private key holds the GIL for up to seconds, which would
stall Raft even from a thread, so this module is also the child process that handles private keys.
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, pkcs12

from raftmft.as2 import ber
from raftmft.as2.certificates import CONSTRAINTS, KEY_USAGE, X509Certificate, load_certificate
from raftmft.as2.errors import As2Error
from raftmft.child.link import ChildLink
from raftmft.core.as2.profiles import BOTH, ENCRYPTION, SIGNING
from raftmft.node.keys.as2_certificates import MIN_RSA_BITS, facts_of
from raftmft.text.encodings import unquoted

DEFAULT_BITS = 3072
DEFAULT_DAYS = 730
_BLOCK = re.compile(r"-----BEGIN([^-]{1,40})-----([^-]*)-----END")
_KEY = re.compile(r"(?s)-----BEGIN ([A-Z ]{0,20}PRIVATE KEY)-----.*?-----END \1-----")
_UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion)
_SIGNS = 0xC0
_ENCRYPTS = 0x30
"""The bits of a key usage: digitalSignature or nonRepudiation, and keyEncipherment or dataEncipherment."""


def leaf_certificates(file: str, *, may_be_ca: bool = False) -> list[tuple[bytes, str]]:
    """Returns the certificates in a file without their CAs, each with the usage that it declares.

    A single certificate that is marked as a CA is returned if it is self-signed, or with `may_be_ca`.
    """
    if not (found := _certificates(file)):
        raise ValueError("the file contains no certificate in PEM, DER or PKCS #7 format; give the public certificate")
    issuers = {one.issuer for one in found if one.issuer != one.subject}
    own = [one for one in found if not _is_ca(one) and one.subject not in issuers]
    if len(found) == 1 and (may_be_ca or not issuers):
        own = found
    if not own and not issuers:  # `openssl req -x509` marks an ordinary self-signed certificate as a CA
        own = [one for one in found if _key_usage(one) & _ENCRYPTS]
    if not own:
        raise ValueError(
            "the file contains only certificates of CAs; give the partner's own certificate, or if that is marked as "
            "a CA, give it alone with --usage"
        )
    return [(one.der, _usage(one)) for one in own]


def imported(certificate: str, key: str, passphrase: str) -> tuple[bytes, rsa.RSAPrivateKey]:
    """Returns the private key in one of two files, and the newest certificate in them that belongs to it."""
    private, bundled = _private_key(key or certificate, passphrase)
    if not isinstance(private, rsa.RSAPrivateKey) or private.key_size < MIN_RSA_BITS:
        raise ValueError(f"an identity needs an RSA key of at least {MIN_RSA_BITS} bits; import or generate one")
    candidates = _certificates(certificate) or bundled or _certificates(key)
    for one in sorted(candidates, key=lambda one: one.end, reverse=True):
        with suppress(*_UNREADABLE):
            if one.public_key() == private.public_key():
                return one.der, private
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


def main(link: ChildLink) -> None:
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


def _certificates(file: str) -> list[X509Certificate]:
    text = _text(file)
    found: list[X509Certificate] = []
    for label, encoded in [("", file), ("", text), *_BLOCK.findall(text)]:
        data = _decoded(encoded)
        if ber.content_kind(data) == "signed":
            found += map(load_certificate, _bundled(data))
            continue
        try:
            found.append(load_certificate(data))
        except ValueError:
            if label.strip() == "CERTIFICATE":  # otherwise, its CA could be taken for the partner
                raise
    return list(dict.fromkeys(found))


def _bundled(pkcs7: bytes) -> list[bytes]:
    with suppress(As2Error, IndexError):
        fields = ber.split(ber.split(ber.split(pkcs7)[1])[0])
        return [one for field in fields if field[0] == ber.CONTEXT_0 for one in ber.split(field)]
    return []


def _private_key(file: str, passphrase: str) -> tuple[object, list[X509Certificate]]:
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
            return key, [load_certificate(one.public_bytes(Encoding.DER)) for one in (certificate, *others) if one]
    if not pem and _certificates(file):
        raise ValueError("the file has a certificate but no private key; also give the key (--key-file)")
    advice = "check its passphrase" if passphrase else "if it is encrypted, give its passphrase (--passphrase-file)"
    raise ValueError(f"the private key cannot be read as PEM, DER or PKCS #12; {advice}")


def _is_ca(certificate: X509Certificate) -> bool:
    constraints = certificate.extension(CONSTRAINTS)
    return constraints.startswith(b"\x01\x01") and any(constraints[2:3])  # a BOOLEAN that is true


def _key_usage(certificate: X509Certificate) -> int:
    bits = certificate.extension(KEY_USAGE)
    return bits[1] if len(bits) > 1 else _SIGNS | _ENCRYPTS


def _usage(certificate: X509Certificate) -> str:
    if facts_of(certificate.der).algorithm != "RSA" or not _key_usage(certificate) & _ENCRYPTS:
        return SIGNING
    return BOTH if _key_usage(certificate) & _SIGNS else ENCRYPTION
