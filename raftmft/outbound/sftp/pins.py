"""Finds pinned host keys in a text. It does not import asyncssh, so a node can use it."""

from __future__ import annotations

import re

_PIN = re.compile(
    r"SHA256:[A-Za-z0-9+/]{43}|"
    r"(?:ssh-ed25519|ssh-rsa|ssh-dss|ecdsa-sha2-nistp\d+)[ \t]+AAAA[A-Za-z0-9+/]{64,}=*"
)


def pins_in(text: str, *, with_dsa: bool = False) -> list[str]:
    """Returns the public keys and SHA256: fingerprints in a text, such as the output of ssh-keyscan."""
    return [pin for pin in _PIN.findall(text) if with_dsa or not pin.startswith("ssh-dss")]
