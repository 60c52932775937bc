"""Adds, activates and removes the certificates of a profile. Bad input raises ValueError."""

from __future__ import annotations

import base64
import re
from collections.abc import Sequence
from dataclasses import replace

import trio

from raftmft.core.as2.agreement import sealed_as
from raftmft.core.as2.profiles import BOTH, IDENTITY, SIGNING, Partner, Profile, ProfileCertificate, active_of
from raftmft.core.audit.formats import iso
from raftmft.features.as2 import key_files
from raftmft.node.config.common.model import Fields
from raftmft.node.keys.as2_certificates import MIN_RSA_BITS, facts_of
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime import children
from raftmft.text.display import clipped

MAX_CERTIFICATES = 8
MAX_CERTIFICATE_BYTES = 8192
MAX_KEY_WORK_S = 60.0
MIN_PREFIX = 8


async def key_pair(as2_id: str, given: Fields, vault: Sealer) -> ProfileCertificate:
    """Imports or generates a certificate of ours, and seals its key. Also raises RaftmftError."""
    error = f"the key was not ready within {MAX_KEY_WORK_S:.0f} s; check the load of this member"
    with trio.move_on_after(MAX_KEY_WORK_S):
        async with await children.fork("key", key_files.__name__) as child:
            der, key, error = await child.ask(as2_id, given)
    if error:
        raise ValueError(error)
    one = _stored(bytes(der), BOTH)
    return replace(one, sealed_key=base64.b64encode(await vault.seal(sealed_as(one), bytes(key))).decode())


def in_file(file: str, usage: str = "", *, is_ours: bool = False) -> list[ProfileCertificate]:
    """Returns the certificates in a file. `usage` replaces what they declare."""
    found = key_files.leaf_certificates(file, may_be_ca=is_ours or bool(usage))
    return [_stored(der, usage or declared) for der, declared in found]


def _stored(der: bytes, usage: str) -> ProfileCertificate:
    facts = facts_of(der)
    return ProfileCertificate(base64.b64encode(der).decode(), usage, begin_ms=facts.begin_ms, end_ms=facts.end_ms)


def added(profile: Profile, new: Sequence[ProfileCertificate], now_ms: int) -> Profile:
    """Adds certificates, or updates their key and usage. One of them becomes active only if no other is."""
    known = {one.encoded: one for one in _settled(profile, now_ms)}
    for one in new:
        active_ms = known.get(one.encoded, one).active_ms
        known[one.encoded] = replace(one, active_ms=None if one.usage == SIGNING else active_ms)
    candidates = [one for one in new if one.usage != SIGNING]
    if candidates and active_of(known.values(), now_ms) is None:
        first = max(candidates, key=lambda one: one.begin_ms <= now_ms < one.end_ms)
        known[first.encoded] = replace(first, active_ms=0)
    return replace(profile, certificates=tuple(known.values()))


def activated(profile: Profile, chosen: ProfileCertificate, at_ms: int, now_ms: int) -> Profile:
    """Switches to a certificate at a time, and cancels any other scheduled switch."""
    active = active_of(profile.certificates, now_ms)
    if chosen is not active and not chosen.begin_ms <= max(at_ms, now_ms) < chosen.end_ms:
        raise ValueError(
            f"the certificate is not valid before {iso(chosen.begin_ms)} or after {iso(chosen.end_ms)}; "
            "choose another time or certificate"
        )
    times = {active: 0, chosen: at_ms} if at_ms > now_ms and chosen is not active else {chosen: 0}
    return replace(profile, certificates=tuple(replace(one, active_ms=times.get(one)) for one in profile.certificates))


def removed(profile: Profile, chosen: ProfileCertificate, now_ms: int) -> Profile:
    """Removes a certificate. No other takes its place."""
    if profile.kind == IDENTITY and chosen is active_of(profile.certificates, now_ms):
        raise ValueError("the identity signs with this certificate; activate another one first")
    kept = (one for one in _settled(profile, now_ms) if one.encoded != chosen.encoded)
    return replace(profile, certificates=tuple(kept))


def find(profile: Profile, fingerprint: str) -> ProfileCertificate:
    """Returns the certificate whose fingerprint begins with these digits."""
    digits = re.sub(r"^sha-?256( fingerprint)?|[\s:=]", "", fingerprint.strip().lower())
    found = [one for one in profile.certificates if one.fingerprint.startswith(digits)]
    if len(found) != 1 or len(digits) < MIN_PREFIX:
        raise ValueError(
            f"{profile.name} has no certificate '{clipped(fingerprint, 80)}'; give at least {MIN_PREFIX} "
            f"digits of a fingerprint from raftmft as2 {profile.kind} show"
        )
    return found[0]


def check(profile: Profile) -> None:
    """Raises ValueError if a profile cannot have its certificates."""
    if len(profile.certificates) > MAX_CERTIFICATES:
        raise ValueError(f"at most {MAX_CERTIFICATES} certificates are allowed; remove those that are no longer used")
    for one in profile.certificates:
        facts = facts_of(one.der)
        if len(one.der) > MAX_CERTIFICATE_BYTES:
            raise ValueError(f"the certificate {facts.subject} exceeds {MAX_CERTIFICATE_BYTES} bytes; use another")
        if one.usage == SIGNING and one.active_ms is not None:
            raise ValueError(
                f"the certificate {facts.subject} only verifies signatures, which needs no activation; to "
                "encrypt to it, add it again with the usage both"
            )
        if facts.algorithm != "RSA" and one.usage != SIGNING:
            raise ValueError(f"the certificate {facts.subject} has no RSA key, so its usage must be signing")
        is_weak = facts.algorithm == "RSA" and facts.bits < MIN_RSA_BITS
        if is_weak and not (isinstance(profile, Partner) and profile.legacy_algorithms):
            raise ValueError(
                f"the certificate {facts.subject} has a key of only {facts.bits} bits; ask for a stronger "
                "one, or allow legacy algorithms for this partner"
            )


def _settled(profile: Profile, now_ms: int) -> list[ProfileCertificate]:
    """Records the switches that have happened, so that adding or removing another certificate cannot undo them."""
    active = active_of(profile.certificates, now_ms)
    scheduled = {one: one.active_ms for one in profile.certificates if (one.active_ms or 0) > now_ms}
    return [replace(one, active_ms=0 if one is active else scheduled.get(one)) for one in profile.certificates]
