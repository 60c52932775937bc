"""Reads the host keys and certificate fingerprints that a connection trusts, as people copy and save them."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import ssl
from contextlib import suppress
from fnmatch import fnmatchcase

from raftmft.node.keys.publickeys import read_public_keys
from raftmft.outbound.sftp.pins import pins_in
from raftmft.outbound.tls import certificates_in
from raftmft.text.encodings import unquoted

_HEX = re.compile(r"(?<![0-9a-z])(?<!\b[0-9a-f]{2}:)[0-9a-f]{2}(?:[: -]?[0-9a-f]{2}){31}(?!:?[0-9a-z])", re.IGNORECASE)
_BASE64 = re.compile(r"(?:^|\s|(?i:sha-?256):)([A-Za-z0-9+/]{43})=?(?!\S)")
_KNOWN_HOST = re.compile(r"(\S+)[ \t]+(?:ssh|ecdsa|sk)-\S+[ \t]+AAAA")


def fingerprints_in(text: str) -> list[str]:
    """Returns the SHA-256 fingerprints in a text, in lowercase hex, or that of a certificate in PEM format.

    Raises ValueError if there is none.
    """
    if "-----BEGIN" in text:
        first = certificates_in(text).partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
        return [hashlib.sha256(ssl.PEM_cert_to_DER_cert(first)).hexdigest()]
    found = [re.sub(r"[: -]", "", one).lower() for one in _HEX.findall(text)]
    found += [base64.b64decode(f"{one}=").hex() for one in _BASE64.findall(text)]
    if not found:
        raise ValueError(
            "it must be the SHA-256 fingerprint of the server's certificate, which has 64 hex digits, as "
            "openssl x509 -noout -fingerprint -sha256 prints it; SHA-1 and MD5 are not accepted"
        )
    return list(dict.fromkeys(found))


def host_keys_in(text: str, host: str, port: int, *, with_dsa: bool = False) -> list[str]:
    """Returns the public keys and SHA256: fingerprints in a text. Raises ValueError if there is none.

    Of a known_hosts file with several hosts, only the keys of this server count. Revoked keys and CAs never do.
    """
    lines = [line.strip() for line in unquoted(text.replace("\ufeff", "")).splitlines()]
    revoked = pins_in("\n".join(line for line in lines if line.startswith("@revoked")), with_dsa=True)
    lines = _of_server([line for line in lines if not line.startswith(("#", "@"))], host, port)
    text = "\n".join(lines)
    pins = pins_in(text, with_dsa=with_dsa)
    if not pins and pins_in(text, with_dsa=True):
        raise ValueError("the host key is a DSA key; give another key of the server, or --legacy-algorithms")
    if not pins:
        with suppress(ValueError):
            pins = pins_in("\n".join(read_public_keys(text)))
    if not pins and "BEGIN" not in text and "PuTTY" not in text:  # a line of a private key can look like a fingerprint
        with suppress(ValueError):
            pins = [f"SHA256:{base64.b64encode(bytes.fromhex(one)).decode()[:-1]}" for one in fingerprints_in(text)]
    if not (pins := [" ".join(pin.split()) for pin in pins if pin not in revoked]):
        raise ValueError(
            "the host key must be the server's SHA256: fingerprint, or its public key as ssh-keyscan "
            "prints it; MD5 fingerprints are not accepted"
        )
    return list(dict.fromkeys(pins))


def _of_server(lines: list[str], host: str, port: int) -> list[str]:
    hosts = {line: match[1] for line in lines if (match := _KNOWN_HOST.match(line))}
    if len(set(hosts.values())) <= 1:  # it may have been scanned under another name
        return lines
    name = host.lower() if port == 22 else f"[{host.lower()}]:{port}"
    if not any(_names(patterns, name) for patterns in hosts.values()):
        raise ValueError(f"the host keys belong to several servers, and none to {name}; give only this server's lines")
    return [line for line in lines if line not in hosts or _names(hosts[line], name)]


def _names(patterns: str, name: str) -> bool:
    """Whether the first field of a known_hosts line matches a name (sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT")."""
    if patterns.startswith("|1|"):
        try:
            salt, digest = map(base64.b64decode, patterns[3:].split("|"))
        except ValueError:
            return False
        return hmac.digest(salt, name.encode(), "sha1") == digest
    matching = [one for one in patterns.lower().split(",") if fnmatchcase(name, one.lstrip("!").replace("[", "[[]"))]
    return bool(matching) and not any(one.startswith("!") for one in matching)
