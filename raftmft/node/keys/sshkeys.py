"""SSH private keys in the cluster's storage format: concatenated, in OpenSSH's format, without a passphrase.

Callers seal the keys before storing them. A key is identified by its public line ("type base64", without a comment).
"""

from __future__ import annotations

import base64
import binascii
import re
import struct
from collections.abc import Iterable, Mapping

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from raftmft.core.identity.credentials.host_keys import ECDSA, ED25519, RSA
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.state import Refuse
from raftmft.errors import ConfigError

MAX_BYTES = 16_384
"""The maximum size of a private key file. An RSA key of 16,384 bits takes 12 KiB."""
RSA_BITS = 3072
SSHKey = tuple[bytes, str]
"""(OpenSSH private key, public line)."""
_Private = Ed25519PrivateKey | ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
_CURVES: dict[str, type[ec.SECP256R1 | ec.SECP384R1 | ec.SECP521R1]] = {
    "ecdsa-sha2-nistp256": ec.SECP256R1,
    "ecdsa-sha2-nistp384": ec.SECP384R1,
    "ecdsa-sha2-nistp521": ec.SECP521R1,
}
_BLOCK = re.compile(rb"-----BEGIN OPENSSH PRIVATE KEY-----\n(.*?)-----END OPENSSH PRIVATE KEY-----\n", re.DOTALL)
_NEEDS_PASSPHRASE = "the key is protected by a passphrase; provide it with --passphrase-file"
_MAGIC = b"openssh-key-v1\0"


def make_ssh_key(kind: str = ED25519) -> SSHKey:
    """Generates a key of one of the TYPES in core/identity/credentials/host_keys.py. An RSA key can take seconds."""
    if kind == RSA:
        return _written(rsa.generate_private_key(65537, RSA_BITS))
    return _written(Ed25519PrivateKey.generate() if kind == ED25519 else ec.generate_private_key(_CURVES[kind]()))


def make_host_keys(first: str = ED25519) -> tuple[SSHKey, ...]:
    """Generates the host keys of a new cluster, starting with the type `first`. The RSA key can take seconds.

    Most clients use Ed25519. ECDSA and RSA are for clients that lack it, like JSch before Java 15.
    """
    return tuple(make_ssh_key(kind) for kind in sorted((ED25519, ECDSA, RSA), key=lambda kind: kind != first))


def read_ssh_key(data: bytes, passphrase: bytes | None = None) -> SSHKey:
    """Reads a private key file in OpenSSH's current format or in PEM.

    Raises ConfigError if the data is not a private key, if its type or size is too weak, or if the passphrase is wrong.
    """
    if data.startswith(b"PuTTY-User-Key-File"):
        raise ConfigError("this key is in PuTTY's format; convert it with puttygen FILE -O private-openssh -o NEW")
    if len(data) > MAX_BYTES or b"PRIVATE KEY-----" not in data:
        raise ConfigError("this is not a private key file; give the file without .pub, like /etc/ssh/ssh_host_rsa_key")
    is_openssh = b"BEGIN OPENSSH PRIVATE KEY" in data
    load = serialization.load_ssh_private_key if is_openssh else serialization.load_pem_private_key
    try:
        key = load(data, passphrase)
    except TypeError:  # cryptography raises this for a missing or an unexpected passphrase.
        raise ConfigError(
            _NEEDS_PASSPHRASE if passphrase is None else "the key has no passphrase; omit --passphrase-file"
        ) from None
    except (ValueError, UnsupportedAlgorithm) as error:
        if passphrase is not None:
            raise ConfigError("the key cannot be decrypted: the passphrase is wrong, or the file is damaged") from None
        if "assword" in str(error):
            raise ConfigError(_NEEDS_PASSPHRASE) from None
        raise ConfigError(
            "the private key is damaged or of an unsupported type; use an Ed25519, ECDSA or RSA key"
        ) from None
    if not isinstance(key, _Private):
        raise ConfigError("a host key must be an Ed25519, ECDSA or RSA key")
    private, line = _written(key)
    try:
        parse_key(line)
    except Refuse as refusal:
        raise ConfigError(refusal.rejection.text) from None
    return private, line


def join_keys(keys: Iterable[bytes]) -> bytes:
    """Concatenates private keys into one value."""
    return b"".join(keys)


def split_keys(joined: bytes) -> Mapping[str, bytes]:
    """Splits the result of `join_keys` into private keys by public line. Raises ValueError for any other data."""
    found = {_line_of(block[1]): block[0] for block in _BLOCK.finditer(joined)}
    if not found or sum(map(len, found.values())) != len(joined):
        raise ValueError("the data is not a list of SSH private keys")
    return found


def _line_of(body: bytes) -> str:
    """Returns the public line, which is unencrypted near the start of the format (OpenSSH's PROTOCOL.key)."""
    try:
        data = base64.b64decode(body)
        if not data.startswith(_MAGIC):
            raise ValueError("the data is not a list of SSH private keys")
        at = len(_MAGIC)
        for _ in range(3):  # cipher, key derivation, its options
            at += 4 + struct.unpack_from(">I", data, at)[0]
        (size,) = struct.unpack_from(">I", data, at + 4)  # skips the number of keys
        blob = data[at + 8 : at + 8 + size]
        (length,) = struct.unpack_from(">I", blob)
        return f"{blob[4 : 4 + length].decode('ascii')} {base64.b64encode(blob).decode()}"
    except (struct.error, binascii.Error) as error:
        raise ValueError(f"an SSH private key is damaged ({type(error).__name__})") from None


def _written(key: _Private) -> SSHKey:
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    public = key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return private, public.decode()
