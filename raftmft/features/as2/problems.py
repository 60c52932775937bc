"""Finds what is wrong or risky about identities and partners."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmft.core.as2.agreement import Unseal, expiry_notice, key_of
from raftmft.core.as2.messages import OTHER_MIC
from raftmft.core.as2.options import is_enabled
from raftmft.core.as2.profiles import BOTH, ENCRYPTION, PARTNER, TABLES, Partner, Profile, ProfileStore, active_of
from raftmft.core.audit.formats import iso
from raftmft.core.commands import As2ProfileSet, ConfigSet
from raftmft.core.machine.state_machine import Machine
from raftmft.core.protocols import AS2
from raftmft.node.api.attention import AttentionEntry, command_for, named, only
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import Expiry
from raftmft.node.config.impact import some_of
from raftmft.node.config.view import ConfigView
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.as2_certificates import facts_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.amounts import size_text

REPORT_REPEATS_MS = 7 * 86_400_000


def store_of(view: ConfigView) -> ProfileStore:
    """Returns the profiles in a view of the state."""
    return ProfileStore(view.context.state, view.context.settings)


def problems_of(profile: Profile, machine: Machine, unseal: Unseal) -> Iterator[str]:
    """Yields what needs an administrator. A partner also has the problems of its identity."""
    if isinstance(profile, Partner):
        yield from _of_receiving(profile, machine)
        yield from _of_repeats(profile, machine)
        identity = machine.as2.profiles.identity_of(profile)
        yield from (f"identity {identity.name}: {line}" for line in problems_of(identity, machine, unseal))
    now = now_ms()
    active = active_of(profile.certificates, now)
    for one in profile.certificates:
        subject = f"the certificate {one.fingerprint[:16]}"
        if isinstance(profile, Partner):
            if not profile.accepts(one, now) and (one is active or not profile.verifiers(now)):
                yield expiry_notice(profile, one)
        elif not key_of(one, unseal):
            yield f"{subject} lacks its private key; add it again with the key, or replace it"
        elif one is active and one.end_ms <= now:
            yield f"{subject} expired on {iso(one.end_ms)[:10]}, so partners may refuse its signatures; add a new one"
        if one is active and now < one.begin_ms:
            yield f"{subject} is active, but is not valid before {iso(one.begin_ms)}; the partner may refuse it"


def _of_receiving(partner: Partner, machine: Machine) -> Iterator[str]:
    if not partner.user:
        if partner.uid:
            yield "its user was removed, so its messages are refused; set another user, or an empty one"
        return
    if not is_enabled(machine.options):
        yield "receiving is off; run raftmft config set as2.enabled on"
    if not machine.profiles.allows_protocol(partner.user, AS2):
        yield f"the user {partner.user} may not use AS2; add as2 to its protocols with raftmft user set --protocols"
    if machine.as2.profiles.has_lost_folder(partner, machine.profiles.of(partner.user).view):
        yield (
            f"{partner.directory} is no longer in a shared folder of {partner.user}, so its messages are refused; "
            "grant the folder again, or set another --directory"
        )
    if not partner.allow_unsigned and all(one.usage == ENCRYPTION for one in partner.certificates):
        yield "no certificate verifies its signatures; add one with raftmft as2 partner certificate add"


def _of_repeats(partner: Partner, machine: Machine) -> Iterator[str]:
    """Only the start of a series counts, so a partner that keeps sending one file is not reported forever."""
    first = machine.as2.messages.last_resent(partner.name)
    if first is None or first.id < partner.version or first.time_ms < now_ms() - REPORT_REPEATS_MS:
        return
    advice = "ask the partner whether it accepts our receipts, then run {} --clear-repeats"
    if requested := first.protection.partition(OTHER_MIC)[2]:
        advice = f"the partner signs with {first.mic.split()[-1]} but requests the MIC in {requested}, so it probably "
        advice += "rejects our receipts; run {} --requested-mic"
    advice = advice.format(command_for("as2 partner set", partner.name))
    yield f"message {first.id} was sent again under a new Message-ID, and each copy was stored; {advice}"


def warnings_of(before: Profile, profile: Profile) -> Iterator[str]:
    """Yields the consequences of a change that may be unexpected."""
    if before.version and before.as2_id != profile.as2_id:
        yield f"messages and receipts (MDNs) with the former AS2 ID {before.as2_id} are now refused"
    if isinstance(profile, Partner):
        if isinstance(before, Partner) and before.identity not in ("", profile.identity):
            yield f"the partner must now use the ID and certificate of {profile.identity}; send it the new sheet"
        if profile.allow_unsigned and profile.user:
            yield (
                f"anyone who knows the AS2 IDs can upload files as {profile.user}; restrict the networks from which "
                "that user may log in"
            )
        if active_of(profile.certificates, now_ms()) is None:
            yield "messages to this partner cannot be encrypted until it has an active certificate for encryption"


def partner_checks(state: ReplicatedState, unseal: Unseal) -> ItemChecks[list[str]]:
    """Returns the checks of all partners, for the status."""
    profiles = state.machine.as2.profiles

    def check(name: str) -> list[str]:
        return list(problems_of(partner, state.machine, unseal)) if (partner := profiles.partner(name)) else []

    return ItemChecks(
        "AS2 partners", "as2 partner", state, (As2ProfileSet, ConfigSet), lambda: profiles.names(PARTNER), lambda: check
    )


def entries(problems: Mapping[str, list[str]]) -> Iterator[AttentionEntry]:
    """Yields the entry of the status for these problems, by partner."""
    if problems:
        name, lines = next(iter(problems.items()))
        yield AttentionEntry(
            "as2-partners",
            len(problems),
            f"Check the {named('AS2 partner', problems)}: {lines[0]}",
            command_for("as2 partner show", name),
            only(problems),
        )


def space_entries(status: Mapping[str, Any]) -> Iterator[AttentionEntry]:
    """Yields an entry if evidence may take over 1% of a disk that is short of space."""
    size_bytes = status["as2_evidence_bytes"]
    if any(
        member["disk"] in ("filling", "full", "stuck") and 100 * size_bytes > member["disk_size_bytes"]
        for member in status["members"]
    ):
        yield AttentionEntry(
            "as2-evidence",
            1,
            f"Disk space is short, and AS2 evidence takes up to {size_text(size_bytes)}. "
            "Deleting files does not free it; shorten the option as2.keep_content_s.",
            "raftmft config get as2.keep_content_s",
        )


def expiries(view: ConfigView, until_ms: int) -> Iterator[Expiry]:
    """Yields the certificates that expire by a time. That is routine if an administrator has chosen the successor."""
    store = store_of(view)
    for profile in filter(None, (store.get(kind, name) for kind in TABLES for name in store.names(kind))):
        for one in (one for one in profile.certificates if one.end_ms <= until_ms):
            successor = active_of(profile.certificates, one.end_ms) or one
            is_replaced = successor.end_ms > one.end_ms and successor.usage in (one.usage, BOTH)
            fix = (
                f"The certificate {successor.fingerprint[:16]} replaces it; check that both sides are ready."
                if is_replaced
                else "Add a new certificate, and activate it."
            )
            words = f"as2 {profile.kind} {'show' if is_replaced else 'certificate add'}"
            is_allowed = isinstance(profile, Partner) and profile.allow_expired
            yield Expiry(
                "certificate",
                f"AS2 {profile.kind}",
                profile.name,
                f"certificate {facts_of(one.der).subject}",
                one.end_ms,
                fix,
                command_for(words, profile.name),
                one.begin_ms,
                is_quiet=is_allowed or (is_replaced and successor.active_ms is not None),
            )


def dependents(view: ConfigView, kind: str, name: str, is_manager: bool) -> list[str]:
    """Implements `Feature.dependents`."""
    if kind != "user" or not (partners := store_of(view).partners_of(name)):
        return []
    which = len(partners) if is_manager else some_of(partners)
    return [f"The messages of this user's AS2 partners ({which}) will be refused."]
