"""The SSH algorithms that a login allows, and which of a server's offers they do not match.

By default, asyncssh's key exchanges, ciphers and MACs are used. These include diffie-hellman-group14-sha1 and
hmac-sha1. Legacy algorithms follow them, and the client's order decides (RFC 4253, section 7.1), so a server that has a
current algorithm never gets a legacy one. RC4 is never allowed. group_exchange.py limits the size of a server's group.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from asyncssh import encryption, kex, mac, public_key
from asyncssh.packet import PacketDecodeError, SSHPacket

from raftmft.text.display import clipped

SHA1_RSA = "ssh-rsa"
DSA = "ssh-dss"
MAX_NAMED = 3
MAX_NAME_CHARS = 40
_HOST_KEYS = (
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "rsa-sha2-512",
    "rsa-sha2-256",
)
_FAST_CIPHERS = ("aes256-gcm@openssh.com", "aes128-gcm@openssh.com")
_LEGACY_KEY_EXCHANGES = (
    "diffie-hellman-group14-sha1",
    "diffie-hellman-group-exchange-sha1",
    "diffie-hellman-group1-sha1",
)
_LEGACY_CIPHERS = ("aes256-cbc", "aes192-cbc", "aes128-cbc", "3des-cbc")
_LEGACY_MACS = ("hmac-sha1", "hmac-sha1-96", "hmac-md5", "hmac-md5-96")
_KEXINIT_HEADER_BYTES = 17  # the message number and the cookie
_NOT_KEY_EXCHANGES = ("ext-info-", "kex-strict-")
_LABELS = ("key exchange", "host key", "cipher", "MAC")


class Algorithms(NamedTuple):
    """What one side supports, in the order of its preference."""

    key_exchanges: Sequence[str] = ()
    host_keys: Sequence[str] = ()
    ciphers: Sequence[str] = ()
    macs: Sequence[str] = ()

    def __str__(self) -> str:
        return "; ".join(f"{label} {_listed(names)}" for label, names in zip(_LABELS, self, strict=True) if names)


def allowed(*, ssh_rsa: bool = False, legacy: bool = False) -> Algorithms:
    """Returns the algorithms of a login. `legacy` includes `ssh_rsa`."""

    def extended(default: list[bytes], old: Iterable[str], supported: list[bytes]) -> list[str]:
        added = [name for name in old if legacy and name.encode() in supported]
        return list(dict.fromkeys([*_decoded(default), *added]))

    return Algorithms(
        extended(kex.get_default_kex_algs(), _LEGACY_KEY_EXCHANGES, kex.get_kex_algs()),
        [*_HOST_KEYS, *[SHA1_RSA] * (ssh_rsa or legacy), *extended([], [DSA], public_key.get_public_key_algs())],
        extended(encryption.get_default_encryption_algs(), _LEGACY_CIPHERS, encryption.get_encryption_algs()),
        extended(mac.get_default_mac_algs(), _LEGACY_MACS, mac.get_mac_algs()),
    )


def connect_options(algorithms: Algorithms) -> dict[str, Any]:
    """Returns the options of asyncssh.connect, except the host key algorithms.

    It prefers AES-GCM, because asyncssh's default, ChaCha20, needs several times the CPU.
    """
    options: dict[str, Any] = {
        "kex_algs": algorithms.key_exchanges,
        "encryption_algs": [*_FAST_CIPHERS, *algorithms.ciphers],
        "mac_algs": algorithms.macs,
    }
    if old_signatures := [name for name in (SHA1_RSA, DSA) if name in algorithms.host_keys]:
        options["pubkey_signature_algs"] = "+" + ",".join(old_signatures)
    return options


def offer_in(kexinit: bytes) -> Algorithms:
    """Returns what a server's KEXINIT message offers for the client's direction, or nothing if it is incomplete."""
    packet = SSHPacket(kexinit)
    try:
        packet.get_bytes(_KEXINIT_HEADER_BYTES)
        key_exchanges, host_keys, ciphers, _, macs = [_decoded(packet.get_namelist()) for _ in range(5)]
    except PacketDecodeError:
        return Algorithms()
    return Algorithms(
        [name for name in key_exchanges if not name.startswith(_NOT_KEY_EXCHANGES)], host_keys, ciphers, macs
    )


def unmatched(offer: Algorithms, ours: Algorithms) -> Algorithms:
    """Returns those lists of the offer that have no algorithm of ours. The others are empty."""
    pairs = zip(offer, ours, strict=True)
    lists = Algorithms(*(theirs if set(own).isdisjoint(theirs) else () for theirs, own in pairs))
    cipher = next((name for name in ours.ciphers if name in offer.ciphers), "")
    return lists._replace(macs=()) if cipher and not encryption.encryption_needs_mac(cipher.encode()) else lists


def _decoded(names: Iterable[bytes]) -> list[str]:
    return [name.decode("ascii", "replace") for name in names]


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(clipped(name, MAX_NAME_CHARS) for name in names[:MAX_NAMED]) + more
