"""Parses OpenSSH public key lines and computes their SHA-256 fingerprints (RFC 4253 section 6.6, RFC 4251 section 5).

Only the structure is checked: the blob must have the type that the line states, and the right number of fields with
plausible lengths. The client proves possession of the private key at login.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import struct

from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.text.display import one_line

MAX_LINE_CHARS = 16_384
MIN_RSA_BITS = 2048
MAX_RSA_BITS = 16_384
_CURVE_POINT_BYTES = {"nistp256": 65, "nistp384": 97, "nistp521": 133}
KEY_TYPES = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    "ecdsa-sha2-nistp256": 3,
    "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3,
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}
"""The supported key types, and the number of fields in the blob of each."""


def parse_key(line: str) -> tuple[str, str]:
    """Returns the normalized line, with single spaces between type, blob and comment, and its fingerprint.

    Raises Refuse(INVALID) if the line is not a valid public key.
    """
    if len(line) > MAX_LINE_CHARS:
        raise Refuse(Code.INVALID, f"a public key line has at most {MAX_LINE_CHARS} characters")
    if "\n" in line.strip("\r\n") or "\r" in line.strip("\r\n") or "\0" in line:
        raise Refuse(Code.INVALID, "give one public key line at a time")
    words = line.strip(" \t\r\n").replace("\t", " ").split(" ", 2)
    if len(words) < 2 or words[0] not in KEY_TYPES:
        raise Refuse(Code.INVALID, f"a public key line is 'type base64 comment' with a type of {', '.join(KEY_TYPES)}")
    kind = words[0]
    text = words[1]
    try:
        blob = base64.b64decode(text.encode("ascii"), validate=True)
    except binascii.Error, UnicodeEncodeError:
        raise Refuse(Code.INVALID, "the key's base64 is damaged; copy the whole line") from None
    problem = blob_problem(kind, blob)
    if problem is not None:
        raise Refuse(Code.INVALID, problem)
    comment = one_line(words[2].strip()) if len(words) > 2 else ""
    return f"{kind} {text} {comment}".rstrip(" "), fingerprint_of(blob)


def described(line: str) -> tuple[str, int, str]:
    """Returns (type, bits, comment) for a line from `parse_key`, as `ssh-keygen -l` shows them."""
    kind, text, *comment = line.split(" ", 2)
    if kind == "ssh-rsa":
        modulus = (fields_of(base64.b64decode(text)) or [b""])[-1]
        return "RSA", int.from_bytes(modulus, "big").bit_length(), "".join(comment)
    name, bits = ("ED25519", 256) if "ed25519" in kind else ("ECDSA", int(kind.partition("nistp")[2][:3]))
    return name + "-SK" * kind.startswith("sk-"), bits, "".join(comment)


def fingerprint_of(blob: bytes) -> str:
    """Returns the "SHA256:..." fingerprint of a key blob, as `ssh-keygen -l` shows it."""
    return f"SHA256:{base64.b64encode(hashlib.sha256(blob).digest()).rstrip(b'=').decode()}"


def blob_problem(kind: str, blob: bytes) -> str | None:
    """Returns why the blob is not a usable public key of this type, or None."""
    fields = fields_of(blob)
    if fields is None or not fields:
        return "the key's blob is damaged; copy the whole line"
    if fields[0] != kind.encode():
        return f"the line says {kind}, but the key inside is of another type"
    if len(fields) != KEY_TYPES[kind]:
        return "the key's blob is damaged; copy the whole line"
    if kind == "ssh-rsa":
        bits = int.from_bytes(fields[2], "big").bit_length()
        if not MIN_RSA_BITS <= bits <= MAX_RSA_BITS or fields[2][0] & 0x80:
            return f"an RSA key must have {MIN_RSA_BITS} to {MAX_RSA_BITS} bits, not {bits}; make an ed25519 key"
    elif "ed25519" in kind:
        if len(fields[1]) != 32:
            return "an ed25519 key has 32 bytes"
    else:
        points = _CURVE_POINT_BYTES.get(fields[1].decode("ascii", "replace"))
        if not kind.split("@")[0].endswith(fields[1].decode("ascii", "replace")) or len(fields[2]) != points:
            return "the key's curve does not fit its type"
    return None


def fields_of(blob: bytes) -> list[bytes] | None:
    """Splits a key blob into its strings. Returns None if it is truncated or has too many."""
    fields: list[bytes] = []
    offset = 0
    while offset < len(blob):
        if len(blob) - offset < 4:
            return None
        (size,) = struct.unpack_from(">I", blob, offset)
        offset += 4
        if size > len(blob) - offset or len(fields) > 4:
            return None
        fields.append(blob[offset : offset + size])
        offset += size
    return fields
