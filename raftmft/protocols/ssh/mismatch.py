"""Logs a client that has no algorithms in common with this server, with its offer and the commands that would help."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from itertools import chain

from asyncssh.packet import SSHPacket

from raftmft.core.identity.credentials.host_keys import ALGORITHMS_KEY, COMPAT, ECDSA, ED25519, MODERN, RSA
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ssh.options import PROFILES, Algorithms
from raftmft.text.display import clipped

MAX_CHARS = 600
"""Limits the logged list of a client's algorithms. The complete list of an old client is shorter."""
_KINDS = {"ed25519": ED25519, "ecdsa": ECDSA, "rsa": RSA}
_RSA = ("rsa-sha2-256", "rsa-sha2-512", "ssh-rsa")

_log = LimitedLog(logging.getLogger(__name__))


def log_mismatch(address: str, version: str, kexinit: bytes, kinds: Iterable[str], signatures: Iterable[str]) -> None:
    """Logs a mismatch at a limited rate.

    `kinds` are the types of the host keys in use, and `signatures` are the signature algorithms of the current profile.
    """
    packet = SSHPacket(kexinit)
    packet.get_bytes(17)  # the message number and the cookie
    kex, keys, ciphers, _, macs, _ = (
        [name.decode("ascii", "replace") for name in packet.get_namelist()] for _ in range(6)
    )
    offered = (
        f"key exchange {','.join(kex)}; host keys {','.join(keys)}; ciphers {','.join(ciphers)}; MACs {','.join(macs)}"
    )
    allowed = set(signatures)
    present = next((name for name, profile in PROFILES.items() if allowed == {*profile.signatures}), MODERN)
    remedy = next(ways(kex, keys, ciphers, macs, tuple(kinds), present), "")
    advice = f"to allow it, run: {remedy}" if remedy else "no setting would allow it"
    _log.say(
        "a client at %s (%s) has no algorithms in common with this server; %s. It offers %s",
        address,
        clipped(version, 64),
        advice,
        clipped(offered, MAX_CHARS),
        extra=fields(address=address),
    )


def log_small_group(address: str, version: str) -> None:
    """Logs at a limited rate that a client accepts none of the groups of the group exchange."""
    _log.say(
        "a client at %s (%s) accepts no Diffie-Hellman group of 2048 to 8192 bits; no setting would allow it, so it "
        "must be updated or prefer another key exchange",
        address,
        clipped(version, 64),
        extra=fields(address=address),
    )


def ways(
    kex: list[str], keys: list[str], ciphers: list[str], macs: list[str], kinds: tuple[str, ...], present: str
) -> Iterator[str]:
    """Yields the commands that would allow a client with these algorithms to connect, the least drastic first."""
    adding = [(f"raftmft hostkey add {name}", (*kinds, kind)) for name, kind in _KINDS.items() if kind not in kinds]
    for profile in dict.fromkeys((present, MODERN, COMPAT)):
        setting = "" if profile == present else f"raftmft config set {ALGORITHMS_KEY} {profile}"
        for command, with_it in [("", kinds), *adding]:
            if _fits(PROFILES[profile], with_it, kex, keys, ciphers, macs):
                yield " and ".join(filter(None, (command, setting)))


def _fits(
    ours: Algorithms, kinds: Iterable[str], kex: list[str], keys: list[str], ciphers: list[str], macs: list[str]
) -> bool:
    signing = chain.from_iterable(_RSA if kind == RSA else (kind,) for kind in kinds)
    cipher = next((name for name in ciphers if name in ours.encryption), "")
    return (
        not {*kex}.isdisjoint(ours.kex)
        and not {*keys}.isdisjoint({*signing}.intersection(ours.signatures))
        and bool(cipher)
        and ("gcm" in cipher or not {*macs}.isdisjoint(ours.macs))
    )
