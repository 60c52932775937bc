"""Converts public keys from the formats that people paste into OpenSSH lines.

It reads OpenSSH lines and authorized_keys files, even if a mail program has wrapped or quoted them, RFC 4716 (PuTTYgen
and ssh.com), and PEM. core/identity/credentials/key_restrictions.py validates the resulting lines.
"""

from __future__ import annotations

import base64
import binascii
import re
import struct

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from raftmft.core.identity.credentials.key_restrictions import split_options
from raftmft.core.identity.credentials.public_keys import KEY_TYPES, MAX_LINE_CHARS, fields_of
from raftmft.text.encodings import unquoted

MAX_CHARS = 1 << 20
_PRIVATE = re.compile(r"PRIVATE KEY-----|PRIVATE KEY ----|^PuTTY-User-Key-File", re.MULTILINE)
_BLOCK = re.compile(
    r"-----BEGIN (?:RSA )?PUBLIC KEY-----.*?-----END (?:RSA )?PUBLIC KEY-----|"
    r"---- BEGIN SSH2 PUBLIC KEY ----(.*?)---- END SSH2 PUBLIC KEY ----",
    re.DOTALL,
)
_QUOTES = "\"'`\u201c\u201d\u201e\u2018\u2019\u00ab\u00bb"
_CERTIFICATE = "-cert-v01@openssh.com"
_TYPE = "|".join(map(re.escape, KEY_TYPES))
_IN_QUOTES = re.compile(rf"[{_QUOTES}]+(?=(?:{_TYPE})\s)")
_PROSE = re.compile(r'(?!.*="|.*[A-Za-z0-9+/]{40}|\S*(?:ssh-|ecdsa-|sk-)\S*\s)')
"""Matches a line that cannot be a key, a part of a key, or a key's options."""


def read_public_keys(text: str) -> list[str]:
    """Returns one OpenSSH line for each key, including the options that precede it.

    Raises ValueError if there is no key or a key cannot be read. The message does not quote the text.
    """
    if _PRIVATE.search(text):
        raise ValueError(
            "this is a private key; give the public key (the .pub file) instead, which ssh-keygen -y -f "
            "FILE prints and PuTTYgen shows for a .ppk file"
        )
    if len(text) > MAX_CHARS:
        raise ValueError(f"the text is too long for public keys; the limit is {MAX_CHARS} characters")
    if "\0" in text:
        raise ValueError("the text is damaged: it contains zero bytes; copy the key again")
    text = unquoted(text.replace("\u00a0", " ").replace("\r\n", "\n"))
    found: list[str] = []
    end = 0
    for block in _BLOCK.finditer(text):
        found += _lines(text, end, block.start())
        found.append(_of_pem(block[0]) if block[1] is None else _of_ssh2(block[1]))
        end = block.end()
    found += _lines(text, end, len(text))
    if not found:
        raise ValueError("no public key was found; give the .pub file, with a line like 'ssh-ed25519 AAAA... name'")
    return found


def read_public_key(text: str) -> str:
    """Returns the only key in the text. Raises ValueError unless there is exactly one."""
    keys = read_public_keys(text)
    if len(keys) > 1:
        raise ValueError(f"the text contains {len(keys)} public keys; give only one")
    return keys[0]


def _lines(text: str, start: int, end: int) -> list[str]:
    first = text.count("\n", 0, start) + 1
    lines = [line.strip() for line in text[start:end].split("\n")]
    found = []
    at = 0
    while at < len(lines):
        line = lines[at]
        at = at + 1
        if not line or line.startswith("#"):
            continue
        if _IN_QUOTES.match(line):
            line = line.strip(_QUOTES)
        options, key = split_options(line)
        kind, blob, comment = (*key.split(None, 2), "", "", "")[:3]
        if kind not in KEY_TYPES:
            if _PROSE.match(line):
                continue
            if _CERTIFICATE in (options[-len(_CERTIFICATE) :], kind[-len(_CERTIFICATE) :]):
                raise ValueError(
                    "this is a certificate, not a key; give the key's own .pub file, or register the "
                    "certificate authority with raftmft user-ca add"
                )
            raise ValueError(
                f"line {first + at - 1} is not a public key; expected 'type base64 comment', where type "
                f"is one of {', '.join(KEY_TYPES)}"
            )
        while not comment and "".join(lines[at : at + 1]) and len(blob) < MAX_LINE_CHARS and not _is_whole(kind, blob):
            more, comment = (*lines[at].split(None, 1), "")[:2]
            blob = blob.rstrip("=") + more.strip(_QUOTES)
            at = at + 1
        found.append(" ".join(part for part in (options, kind, blob, comment) if part))
    return found


def _is_whole(kind: str, blob: str) -> bool:
    """Whether the base64 contains all fields of this key type. A mail program may have wrapped it anywhere."""
    try:
        fields = fields_of(base64.b64decode(blob + "=" * (-len(blob) % 4), validate=True))
    except binascii.Error, ValueError:
        return False
    return fields is not None and len(fields) == KEY_TYPES[kind]


def _of_ssh2(body: str) -> str:
    """Parses RFC 4716: headers, which can be continued with a backslash, followed by base64."""
    comment = ""
    data = []
    for line in re.sub(r"\\\s*\n\s*", "", body).split("\n"):
        name, colon, value = line.partition(":")
        if not colon:
            data.append(line.strip())
        elif name.strip().lower() == "comment":
            comment = value.strip().strip('"')
    try:
        blob = base64.b64decode("".join(data), validate=True)
        (size,) = struct.unpack_from(">I", blob)
        kind = blob[4 : 4 + size].decode("ascii")
    except binascii.Error, ValueError, struct.error:
        raise ValueError("the public key (RFC 4716) is damaged; copy the complete key") from None
    return f"{kind} {base64.b64encode(blob).decode()} {comment}".strip()


def _of_pem(block: str) -> str:
    text = "\n".join(line.strip() for line in block.split("\n"))
    try:
        key = serialization.load_pem_public_key(text.encode("ascii", "replace"))
        return key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()
    except ValueError, UnsupportedAlgorithm:
        raise ValueError(
            "the public key (PEM) is damaged or of an unsupported type; use an Ed25519, ECDSA or RSA key"
        ) from None
